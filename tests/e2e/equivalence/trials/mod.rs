//! Small builds, most of which fail or inspect their own outputs. With mesh, lazily and eagerly, each must
//! have the same output, files and exit status as without.
//!
//! Every trial builds broken sources, then fixed ones, and then has nothing to do. See [`Trial`].
//!
//! [`Trial`]: mesh_tests::Trial

mod compilers;
mod configured;
pub(crate) mod crates;
mod failing;
mod families;
mod left_behind;
mod making;
mod programs;
mod questions;
mod redirected;
mod scripted;
mod sizes;

/// Defines the tests `NAME::lazy` and `NAME::eager` for each trial.
macro_rules! trials {
    ($($name:ident: $trial:expr;)*) => {
        $(mod $name {
            #[allow(unused_imports)] // Not every trial names constants of its file.
            use super::*;
            #[allow(unused_imports)] // Most trials have no exception.
            use mesh_tests::Exception::*;
            use mesh_tests::BuildMode;

            #[test]
            fn lazy() {
                $trial.check(BuildMode::Lazy);
            }

            #[test]
            fn eager() {
                $trial.check(BuildMode::Eager);
            }
        })*
    };
}
use trials;
