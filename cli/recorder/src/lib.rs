//! The recorder: runs a command whose inputs no model knows, and remembers its result.
//!
//! The command runs as without mesh, on the user's own files. Meanwhile, a trace collects what it accesses
//! and what it changes, from its system calls. Both together are a manifest. When the command is called
//! again and would see the same, its changes and its output are repeated instead.
//!
//! ```text
//!   command ─▶ does an earlier manifest hold? ─yes─▶ repeat its changes and output
//!                          │ no
//!                          ▼
//!              run, with a trace ─▶ uncacheable? ─no─▶ new manifest
//! ```
//!
//! Goals: a repeated result is the one that the command would have now, and an unknown command behaves exactly as
//! without mesh. Reuse needs a [`ReuseReason`]. Non-goals: commands that depend on extended attributes.
//!
//! A layer imports only from earlier rows, and no files import each other in a ring. The tidy test reads this table.
//!
//! | layers | content |
//! |---|---|
//! | `model` | observations, facts, changes and reasons |
//! | `formats`, `os` | stored formats, and the messages of test drivers; processes, descriptors and paths |
//! | `programs` | profiles of programs, and heuristics |
//! | `observe` | the run of a command, and its trace |
//! | `replay`, `trust` | the memo, and the repetition of results; the files that other members may read and change |
//! | `remote`, `team` | commands on other members; results of other members |
//! | `workspace` | the results of actions |
//! | `recorder` | the [`Recorder`], which joins them |

mod formats;
mod model;
mod observe;
mod os;
mod programs;
mod recorder;
mod remote;
mod replay;
pub mod team;
mod trust;
mod workspace;

pub use formats::marks::SECTION_MARK;
pub use mesh_store::{BuildError, ErrorKind};
#[doc(hidden)]
pub use mesh_watch::packet::has_socket_pairs;
pub use model::action::{Action, ActionEnd, ActionImage, ActionOutput};
pub use model::age::RunDate;
pub use model::block::InputBlock;
pub use model::command::RecordedCommand;
pub use model::fact::{Evidence, HostDependency};
pub use model::footprint::{Footprint, Use};
pub use model::nondeterminism::{Code, Nondeterminism};
pub use model::only_here::OnlyHere;
pub use model::reuse_reason::ReuseReason;
pub use model::system::is_time_zone;
pub use model::text::Text;
pub use model::uncacheable::{SandboxLimit, Uncacheable};
pub use model::unshared::{Difference, Refusal, Unshareable, Unshared};
pub use observe::options::{ItemStreams, RecordOptions, Role};
pub use observe::probe::VARIABLE_PROBE;
pub use observe::{flows, host};
pub use os::descriptors::descriptors_of;
pub use os::project::root_of;
pub use os::timer::sleep;
pub use os::{child, own_program};
pub use programs::generators;
pub use programs::sandboxed::{check_sandboxed, is_repeatable_call};
pub use recorder::Recorder;
pub use remote::action::ActionPlanner;
pub use remote::command::{RemoteCommand, RemoteResult};
pub use remote::inside::run_if_asked;
pub use remote::layout::{REPORT_TAG, command_of, occurrence_of};
pub use remote::plan::RemotePlanner;
pub use remote::prediction::Prediction;
pub use remote::summary::summarize;
pub use replay::check::ChangedInput;
pub use replay::end::RecordedEnd;
pub use replay::inputs::{InputChecker, Inputs, Traces};
pub use replay::key::Keys;
pub use replay::maker::{Assessment, Maker, Source};
pub use replay::outlines::Outlines;
pub use replay::variables::{ChangedVariables, VariableFingerprints};
pub use trust::private_files;
pub use workspace::Workspace;
