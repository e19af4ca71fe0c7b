//! Facts that only the compiler knows: its predefined macros, and the values of tests such as `__has_builtin(x)`.
//!
//! It answers from an otherwise empty source, once for each set of options. The answers outlast the build.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::{Arc, OnceLock};

use foldhash::HashMap;
use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::Preprocessor;
use crate::context::Context;
use crate::lex::outline::{Outline, outline};
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::{Prober, ToolBinary};

/// Word before each answer. With `-g3`, the output has further lines.
const MARK: &str = "mesh_answer";

/// The dialects of a build, by [`Preprocessor::identity`].
pub(crate) type Dialects = Mutex<HashMap<Digest, Arc<OnceLock<Option<Arc<Dialect>>>>>>;

/// The answers of one compiler with one set of options.
#[derive(Debug)]
pub(crate) struct Dialect {
    pub(super) predefined: Outline,
    /// The same, as `-dM` has printed it.
    printed: String,
    /// Values of expressions for `#if`.
    values: Mutex<BTreeMap<String, i64>>,
}

impl Dialect {
    /// Returns `None` if the compiler does not answer.
    pub(super) fn of(context: &Context<'_>, preprocessor: &Preprocessor) -> Option<Arc<Self>> {
        let slot =
            Arc::clone(context.caches.dialects.lock().entry(preprocessor.identity).or_default());
        slot.get_or_init(|| Self::load(context, preprocessor).map(Arc::new)).clone()
    }

    fn load(context: &Context<'_>, preprocessor: &Preprocessor) -> Option<Self> {
        let (cache, key) = (context.disk_cache(), preprocessor.identity);
        let ask = || Some((run(context, preprocessor, "-dM", "")?, BTreeMap::new()));
        let (printed, values): (String, _) =
            cache.get(key).or_else(|| ask().inspect(|it| cache.put(key, it)))?;
        let predefined = outline(printed.as_bytes(), &context.caches.symbols, false);
        Some(Self { predefined, printed, values: Mutex::new(values) })
    }

    /// Returns true if GCC would look for the header with the predefined macros of the C library.
    pub(super) fn is_hosted(&self) -> bool {
        ["__STDC_HOSTED__ 1\n", "__linux__ 1\n"].iter().all(|line| self.printed.contains(line))
    }

    pub(super) fn value(&self, expression: &str) -> Option<i64> {
        self.values.lock().get(expression).copied()
    }

    /// Asks for the values of these expressions. Other plans wait meanwhile, because they mostly need the same.
    pub(super) fn learn(
        &self,
        context: &Context<'_>,
        preprocessor: &Preprocessor,
        mut expressions: BTreeSet<String>,
    ) -> Option<()> {
        let mut values = self.values.lock();
        expressions.retain(|expression| !values.contains_key(expression));
        if expressions.is_empty() {
            return Some(());
        }
        let source = String::from_iter(expressions.iter().map(|it| question(it)));
        let printed = run(context, preprocessor, "-P", &source)?;
        let parse = |text: &str| text.split_whitespace().next()?.trim_end_matches('L').parse().ok();
        let answers: Vec<i64> = printed.split(MARK).skip(1).map(parse).collect::<Option<_>>()?;
        (answers.len() == expressions.len()).then_some(())?;
        values.extend(expressions.into_iter().zip(answers));
        context.disk_cache().put(preprocessor.identity, &(&self.printed, &*values));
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
pub(in crate::scan) fn check_fixed_time(context: &Context<'_>) -> PlanResult<()> {
    let key =
        Digest::of(format!("fixed time of {:?}", ToolBinary::at(&context.program)?).as_bytes());
    if context.disk_cache().get(key) == Some(true) {
        return Ok(());
    }
    let mut environment = context.call.environment.clone();
    environment.insert("SOURCE_DATE_EPOCH".to_owned(), "0".to_owned());
    let prober = Prober { environment: &environment, ..context.prober() };
    match preprocess(context, &prober, vec!["-P", "-x", "c"], "__DATE__\n") {
        Some(date) if date.contains("1970") => {
            context.disk_cache().put(key, &true);
            Ok(())
        }
        _ => Err(LocalReason::NotDeterministic(
            "a compiler that ignores SOURCE_DATE_EPOCH".to_owned(),
        )
        .into()),
    }
}

fn run(
    context: &Context<'_>,
    preprocessor: &Preprocessor,
    option: &str,
    source: &str,
) -> Option<String> {
    let options = preprocessor.options.iter().map(String::as_str).chain([option]);
    preprocess(context, &context.prober(), options.collect(), source)
}

fn preprocess(
    context: &Context<'_>,
    prober: &Prober<'_>,
    options: Vec<&str>,
    source: &str,
) -> Option<String> {
    let mut file = tempfile::NamedTempFile::new().ok()?;
    file.write_all(source.as_bytes()).ok()?;
    let arguments = [options, vec!["-E", "-w", "-nostdinc", file.path().to_str()?]].concat();
    let output = prober.run(&context.program, &arguments, &context.call.working_directory);
    output.ok().filter(|output| output.success).map(|output| output.stdout)
}
