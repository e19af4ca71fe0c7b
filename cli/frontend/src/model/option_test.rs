//! Compiles of nothing, with which the Makefiles of Linux and others test the options of a compiler:
//! `gcc -Wsomething -c -x c /dev/null -o .tmp_4711/tmp`. Others compile their standard input to a file of mktemp(1).
//!
//! The outputs have new names each time. In the sandbox, they therefore have a fixed one, so that the
//! memo has the answer the next time.

use std::path::Path;

use super::configure_probe::{check_probe, temporary_directories};
use crate::call::options::{Invocation, Mode, STANDARD_INPUT};
use crate::call::outputs;
use crate::context::Context;
use crate::reason::{LocalReason, PlanResult};

/// Source of such a compile.
pub(super) const NOTHING: &str = "/dev/null";

/// Path of its output in the sandbox.
const ANSWER: &str = "/tmp/answer";

/// Place of the output of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OutputPlace {
    /// The same path as on the host.
    Same,
    /// This path in the sandbox.
    Fixed(&'static str),
    /// The output is discarded.
    Nowhere,
}

/// Replaces the output in the arguments of a test of options, and returns its place.
pub(super) fn place_output(
    context: &Context<'_>,
    call: &Invocation,
    words: &mut [String],
) -> PlanResult<OutputPlace> {
    let output = call.output.as_deref();
    let is_simple = has_one_nameless_output(call, words);
    let directory = output.and_then(|output| Path::new(output).parent());
    let is_temporary = temporary_directories(context).any(|it| directory == Some(it.as_ref()));
    let is_test = |path: &str| match path {
        STANDARD_INPUT => output == Some(NOTHING) || is_temporary && is_simple,
        path => path == NOTHING,
    };
    let is_alone = matches!(&call.sources[..], [source] if is_test(&source.path));
    if !is_alone {
        let mut paths = call.sources.iter().map(|source| &source.path).chain(&call.output);
        paths.try_for_each(|path| check_probe(path))?;
        return Ok(OutputPlace::Same);
    }
    if call.prints() {
        return Ok(OutputPlace::Same);
    }
    if !is_simple {
        return Err(LocalReason::Conftest.into());
    }
    let mut pairs = words.iter().zip(words.iter().skip(1));
    let at = pairs.position(|(option, value)| option == "-o" && Some(value.as_str()) == output);
    match (output, at) {
        (Some(NOTHING), _) => Ok(OutputPlace::Nowhere),
        (Some(_), Some(at)) => {
            words[at + 1] = ANSWER.to_owned();
            Ok(OutputPlace::Fixed(ANSWER))
        }
        _ => Ok(OutputPlace::Same),
    }
}

/// Returns true if a compile writes at most one file, whose content does not depend on its name.
fn has_one_nameless_output(call: &Invocation, words: &[String]) -> bool {
    let uses_name = call.records
        || call.link_time
        || call.precompiles
        || words.iter().any(|word| word.starts_with("-fprofile"));
    let files = outputs::expected(call).len() + outputs::saved(call, true).len();
    call.mode != Mode::Link && !uses_name && files <= 1
}
