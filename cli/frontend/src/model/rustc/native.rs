//! Replacement of `-C target-cpu=native` by the name and the features of this processor.
//!
//! The name alone does not suffice: a virtual machine or a cheap model may lack features that it implies.

use std::collections::BTreeSet;

use crate::call::rustc::Arguments;
use crate::context::Context;
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::{Prober, ToolBinary};

const NATIVE: &str = "-Ctarget-cpu=native";

/// Changes the arguments so that another machine compiles for this one.
pub(super) fn spell_out(
    context: &Context<'_>,
    arguments: &Arguments,
    words: &mut Vec<String>,
) -> PlanResult<()> {
    if !arguments.is_native {
        return Ok(());
    }
    let found = explicit(context, arguments.target.as_deref());
    let [processor, features] = found.ok_or_else(|| LocalReason::Native(NATIVE.to_owned()))?;
    // Later options take precedence: the features of the call, and this processor.
    words.insert(0, features);
    words.push(processor);
    Ok(())
}

/// Returns the options for the processor and for its features, if rustc confirms them.
fn explicit(context: &Context<'_>, target: Option<&str>) -> Option<[String; 2]> {
    let rustc = ToolBinary::at(&context.program).ok()?;
    let ask = |prober: &Prober<'_>, words: &[&str]| {
        let target = target.into_iter().flat_map(|it| ["--target", it]);
        let printed = prober.ask(&rustc, &Vec::from_iter(target.chain(words.iter().copied())));
        printed.ok().filter(|it| it.success && !it.stderr.contains("feature"))
    };
    let features = |prober: &Prober<'_>, words: &[&str]| {
        Some(features_in(&ask(prober, &[&["--print=cfg"], words].concat())?.stdout))
    };
    let prober = context.prober();
    let listed = ask(&prober, &["--print=target-cpus"])?;
    let name = listed.stdout.split_once("(currently ")?.1.split_once(')')?.0;
    let processor = format!("-Ctarget-cpu={name}");
    let wanted = features(&prober, &[NATIVE])?;
    let changes = changes(&features(&prober, &[&processor])?, &wanted);
    // Unstable features cannot be named without a warning, but the code must not use one that is missing here.
    let mut environment = context.call.environment.clone();
    environment.insert("RUSTC_BOOTSTRAP".to_owned(), "1".to_owned());
    let unstable = Prober { environment: &environment, ..context.prober() };
    let present = features(&unstable, &["-Zunstable-options", NATIVE])?;
    let used = features(&unstable, &["-Zunstable-options", &processor, &changes])?;
    (wanted.is_subset(&used) && used.is_subset(&present)).then_some([processor, changes])
}

fn features_in(conditions: &str) -> BTreeSet<String> {
    let values = conditions.lines().filter_map(|line| line.strip_prefix("target_feature="));
    values.map(|value| value.trim_matches('"').to_owned()).collect()
}

/// Returns the option that turns one set of features into another.
fn changes(implied: &BTreeSet<String>, wanted: &BTreeSet<String>) -> String {
    let removed = implied.difference(wanted).map(|it| format!("-{it}"));
    let added = wanted.difference(implied).map(|it| format!("+{it}"));
    format!("-Ctarget-feature={}", Vec::from_iter(removed.chain(added)).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_that_this_machine_lacks_are_turned_off() {
        let implied = features_in("unix\ntarget_feature=\"avx\"\ntarget_feature=\"sse\"\n");
        let wanted = features_in("target_feature=\"sha\"\ntarget_feature=\"sse\"\n");
        assert_eq!(changes(&implied, &wanted), "-Ctarget-feature=-avx,+sha");
    }
}
