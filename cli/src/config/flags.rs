//! The flags of several commands that override the same settings.

use mesh_frontend::PathMapping;

use crate::args::{BuildArgs, ForceArgs, InferArgs, RunArgs, WorkArgs};

/// Flags that override the `build` keys of the file.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct BuildFlags {
    pub(crate) slots: Option<u32>,
    pub(crate) local: Option<bool>,
    pub(crate) keep_going: Option<bool>,
    pub(crate) eager: Option<bool>,
    pub(crate) no_bind: Option<bool>,
    pub(crate) map_paths: Option<PathMapping>,
    pub(crate) quiet: Option<bool>,
}

impl From<&BuildArgs> for BuildFlags {
    fn from(args: &BuildArgs) -> Self {
        let BuildArgs { keep_going, eager, no_bind, map_paths, quiet, .. } = *args;
        Self { keep_going, eager, no_bind, map_paths, quiet, ..Self::from(&args.work) }
    }
}

impl From<&InferArgs> for BuildFlags {
    fn from(args: &InferArgs) -> Self {
        Self { map_paths: args.map_paths, quiet: args.quiet, ..Self::default() }
    }
}

impl From<&ForceArgs> for BuildFlags {
    fn from(args: &ForceArgs) -> Self {
        let ForceArgs { keep_going, quiet, .. } = *args;
        // Each line gets its own answer.
        let keep_going = keep_going.or((args.names == ["-"]).then_some(true));
        Self { keep_going, quiet, ..Self::from(&args.work) }
    }
}

impl From<&RunArgs> for BuildFlags {
    fn from(args: &RunArgs) -> Self {
        Self { quiet: args.quiet, ..Self::from(&args.work) }
    }
}

impl From<&WorkArgs> for BuildFlags {
    fn from(args: &WorkArgs) -> Self {
        Self { slots: args.slots(), local: args.local, ..Self::default() }
    }
}
