//! Facts that only the compiler knows: its predefined macros, and the values of tests such as `__has_builtin(x)`.
//!
//! It answers from an otherwise empty source, once for each set of options. The answers outlast the build.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::{Arc, OnceLock};

use foldhash::HashMap;
use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::probe::{Prober, ToolBinary, Trials};
use crate::lex::outline::{Outline, outline};
use crate::lex::tokens::Symbols;
use crate::reason::{LocalReason, PlanResult};

/// Word before each answer. With `-g3`, the output has further lines.
const MARK: &str = "mesh_answer";

/// The preprocessor of one compile.
#[derive(Debug)]
pub(crate) struct Preprocessor {
    /// Options that may select predefined macros, and the language.
    pub(crate) options: Vec<String>,
    /// Digest of these options and of the compiler.
    pub(crate) identity: Digest,
    /// `-D` and `-U`, as directives.
    pub(crate) definitions: String,
}

/// The dialects of a build, by [`Preprocessor::identity`].
pub(crate) type Dialects = Mutex<HashMap<Digest, Arc<OnceLock<Option<Arc<Dialect>>>>>>;

/// The answers of one compiler with one set of options.
#[derive(Debug)]
pub(crate) struct Dialect {
    pub(crate) predefined: Outline,
    /// The same, as `-dM` has printed it.
    printed: String,
    /// Values of expressions for `#if`.
    values: Mutex<BTreeMap<String, i64>>,
}

impl Dialect {
    /// Returns `None` if the compiler does not answer.
    pub(crate) fn of(
        known: &Dialects,
        symbols: &Symbols,
        trials: &Trials<'_>,
        preprocessor: &Preprocessor,
    ) -> Option<Arc<Self>> {
        let slot = Arc::clone(known.lock().entry(preprocessor.identity).or_default());
        slot.get_or_init(|| Self::load(symbols, trials, preprocessor).map(Arc::new)).clone()
    }

    fn load(symbols: &Symbols, trials: &Trials<'_>, preprocessor: &Preprocessor) -> Option<Self> {
        let (cache, key) = (trials.prober.disk_cache, preprocessor.identity);
        let ask = || Some((run(trials, preprocessor, "-dM", "")?, BTreeMap::new()));
        let (printed, values): (String, _) =
            cache.get(key).or_else(|| ask().inspect(|it| cache.put(key, it)))?;
        let predefined = outline(printed.as_bytes(), symbols, false);
        Some(Self { predefined, printed, values: Mutex::new(values) })
    }

    /// Returns true if GCC would look for the header with the predefined macros of the C library.
    pub(crate) fn is_hosted(&self) -> bool {
        ["__STDC_HOSTED__ 1\n", "__linux__ 1\n"].iter().all(|line| self.printed.contains(line))
    }

    pub(crate) fn value(&self, expression: &str) -> Option<i64> {
        self.values.lock().get(expression).copied()
    }

    /// Asks for the values of these expressions. Other plans wait meanwhile, because they mostly need the same.
    pub(crate) fn learn(
        &self,
        trials: &Trials<'_>,
        preprocessor: &Preprocessor,
        mut expressions: BTreeSet<String>,
    ) -> Option<()> {
        let mut values = self.values.lock();
        expressions.retain(|expression| !values.contains_key(expression));
        if expressions.is_empty() {
            return Some(());
        }
        let source = String::from_iter(expressions.iter().map(|it| question(it)));
        let printed = run(trials, preprocessor, "-P", &source)?;
        let parse = |text: &str| text.split_whitespace().next()?.trim_end_matches('L').parse().ok();
        let answers: Vec<i64> = printed.split(MARK).skip(1).map(parse).collect::<Option<_>>()?;
        (answers.len() == expressions.len()).then_some(())?;
        values.extend(expressions.into_iter().zip(answers));
        trials.prober.disk_cache.put(preprocessor.identity, &(&self.printed, &*values));
        Some(())
    }
}

/// Returns lines that print the value of an expression.
fn question(expression: &str) -> String {
    // Only operators and built-in macros have a value outside of directives. A guess may have led to one that is missing.
    match expression.split('(').next().filter(|name| name.starts_with("__")) {
        Some(name) => format!("#ifdef {name}\n{MARK} {expression}\n#else\n{MARK} 0\n#endif\n"),
        None => format!("#if {expression}\n{MARK} 1\n#else\n{MARK} 0\n#endif\n"),
    }
}

/// Rejects a compiler that takes the time from the clock in spite of `SOURCE_DATE_EPOCH`, as clang 15 and GCC 6 do.
pub(crate) fn check_fixed_time(trials: &Trials<'_>) -> PlanResult<()> {
    let key = Digest::of(format!("fixed time of {:?}", ToolBinary::at(trials.program)?).as_bytes());
    if trials.prober.disk_cache.get(key) == Some(true) {
        return Ok(());
    }
    let mut environment = trials.prober.environment.clone();
    environment.insert("SOURCE_DATE_EPOCH".to_owned(), "0".to_owned());
    let prober = Prober { environment: &environment, ..trials.prober };
    match preprocess(&Trials { prober, ..*trials }, vec!["-P", "-x", "c"], "__DATE__\n") {
        Some(date) if date.contains("1970") => {
            trials.prober.disk_cache.put(key, &true);
            Ok(())
        }
        _ => Err(LocalReason::NotDeterministic(
            "a compiler that ignores SOURCE_DATE_EPOCH".to_owned(),
        )
        .into()),
    }
}

fn run(
    trials: &Trials<'_>,
    preprocessor: &Preprocessor,
    option: &str,
    source: &str,
) -> Option<String> {
    let options = preprocessor.options.iter().map(String::as_str).chain([option]);
    preprocess(trials, options.collect(), source)
}

fn preprocess(trials: &Trials<'_>, options: Vec<&str>, source: &str) -> Option<String> {
    let mut file = tempfile::NamedTempFile::new().ok()?;
    file.write_all(source.as_bytes()).ok()?;
    let arguments = [options, vec!["-E", "-w", "-nostdinc", file.path().to_str()?]].concat();
    trials.run(&arguments).filter(|output| output.success).map(|output| output.stdout)
}
