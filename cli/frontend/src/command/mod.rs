//! Planning of any command as one thunk.
//!
//! The user gives the inputs and outputs; the planner finds what the program needs to start. If the
//! tool has a model, the files that the model knows of are added, and the thunk is the same as that
//! of a build with this call.

mod program;
mod runtime;
mod variables;

pub use variables::UndeclaredPath;

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::{Devices, Isolation, Source, Thunk};
use mesh_protocol::time::Span;
use thiserror::Error;

use crate::context::directory::{self, DirectoryKind};
use crate::context::{Caches, Context, Draft};
use crate::model;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::plan::{Call, Files, PlannedOutput, PlannedThunk, Settings};
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::tool::Tool;
use crate::toolchain::closure::Closure;
use crate::view::join;
use crate::view::listing::EntryKind;

/// Command with its inputs, outputs and limits.
#[derive(Debug, Clone, Default)]
pub struct CommandLine {
    /// Name of the program, and its arguments.
    pub words: Vec<String>,
    /// Directory in which it starts.
    pub working_directory: PathBuf,
    /// Environment of the caller. `PATH` is used to find programs, and models read other variables.
    pub environment: BTreeMap<String, String>,
    /// Variables that are passed to the command.
    pub passed: BTreeMap<String, String>,
    /// Files and directories that the command reads.
    pub inputs: Vec<String>,
    /// Files and directories that the command writes. A path that ends in `/`, or is a directory
    /// now, is a directory.
    pub outputs: Vec<String>,
    /// Content of its standard input.
    pub stdin: Option<ValueName>,
    /// True if its standard error goes to a terminal with colours.
    pub colour: bool,
    /// Maximum wall time.
    pub timeout: Option<Span>,
    /// Maximum memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// Weakest isolation in which it may run.
    pub isolation: Option<Isolation>,
    /// Devices that it has for itself.
    pub devices: Devices,
    /// Root that takes the place of this machine's programs and libraries.
    pub image: Option<ImageRoot>,
}

/// File system of a container image.
#[derive(Debug, Clone)]
pub struct ImageRoot {
    /// Tree for `/`.
    pub tree: ValueName,
    /// Path of the command's program: absolute, or relative to the working directory.
    pub program: String,
}

/// Command that was turned into a thunk.
#[derive(Debug, Clone)]
pub struct PlannedCommand {
    /// The step.
    pub thunk: Thunk,
    /// Outputs given by the user, and those that a model knows of.
    pub outputs: Vec<PlannedOutput>,
    /// Arguments that name files which the command cannot see.
    pub undeclared_inputs: Vec<String>,
    /// Files and directories of this machine that variables name, but that the command cannot see.
    pub undeclared_paths: Vec<UndeclaredPath>,
    /// Short description for progress lines.
    pub description: String,
    /// Reason why the model of the tool could not plan the call, if the tool has a model.
    pub unmodelled: Option<LocalReason>,
}

/// Reason why a command cannot become a thunk.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommandError {
    /// The program does not exist. A shell exits with status 127 then.
    #[error("{name}: {problem}")]
    NotFound {
        /// Name by which the program was called.
        name: String,
        /// Description of the problem.
        problem: &'static str,
    },
    /// The program cannot be executed. A shell exits with status 126 then.
    #[error("{name}: {problem}")]
    NotExecutable {
        /// Name by which the program was called.
        name: String,
        /// Description of the problem.
        problem: &'static str,
    },
    /// An input is neither a file nor a directory, or is the root directory.
    #[error("{name} cannot be an input: it is {problem}")]
    Input {
        /// Path as given by the user.
        name: String,
        /// Description of the problem.
        problem: &'static str,
    },
    /// The inputs, the outputs or the machine are not suitable.
    #[error(transparent)]
    Reason(LocalReason),
    /// Some inputs are placeholders, which must be forced first.
    #[error(
        "run `mesh force` first to build {}",
        .0.iter().map(|p| p.display().to_string()).collect::<Vec<_>>().join(", ")
    )]
    NeedsContent(Vec<PathBuf>),
}

impl From<FrontendError> for CommandError {
    fn from(error: FrontendError) -> Self {
        match error {
            FrontendError::Local(reason) => Self::Reason(reason),
            FrontendError::NeedsContent(paths) => Self::NeedsContent(paths),
        }
    }
}

impl From<LocalReason> for CommandError {
    fn from(reason: LocalReason) -> Self {
        Self::Reason(reason)
    }
}

/// Plans a command.
pub(crate) fn plan(
    settings: &Settings,
    caches: &Caches,
    line: &CommandLine,
    files: &dyn Files,
) -> Result<PlannedCommand, CommandError> {
    let Some(name) = line.words.first() else {
        return Err(LocalReason::Unclear("no command").into());
    };
    let mut call = Call {
        input: None,
        program: PathBuf::from(name),
        arguments: line.words.clone(),
        working_directory: line.working_directory.clone(),
        environment: line.environment.clone(),
    };
    if let Some(image) = &line.image {
        return plan_in_image(Context::new(settings, caches, &call, files)?, image, line);
    }
    let path = program::find(&Context::new(settings, caches, &call, files)?, name)?;
    call.program = call.working_directory.join(&path);
    let given = || -> Result<Context<'_>, CommandError> {
        let mut context = Context::new(settings, caches, &call, files)?;
        add_given(&mut context, line)?;
        variables::add_inputs(&mut context, &line.passed)?;
        Ok(context)
    };

    let tool = call.program.file_name().and_then(|name| name.to_str()).and_then(Tool::of);
    let mut hints = Hints::default();
    if let Some(tool) = tool {
        let context = given()?;
        hints.undeclared_paths = variables::undeclared_paths(&context, &line.passed);
        let planned = match line.stdin {
            Some(_) => Err(LocalReason::StandardInput.into()),
            None => model::plan(tool, context),
        };
        match planned {
            Ok(planned) => return finish(planned, line, hints),
            // The tool would report the same error, if it could start without its other parts.
            Err(FrontendError::Local(
                reason @ (LocalReason::Missing(_) | LocalReason::Inaccessible(_)),
            )) => {
                return Err(reason.into());
            }
            Err(FrontendError::Local(reason)) => hints.unmodelled = Some(reason),
            Err(error) => return Err(error.into()),
        }
    }
    let planned = plan_plain(given()?, &path, line, &mut hints)?;
    finish(planned, line, hints)
}

/// Adds the inputs to the view and declares the outputs.
fn add_given(context: &mut Context<'_>, line: &CommandLine) -> Result<(), CommandError> {
    for text in &line.inputs {
        let cannot = |problem| CommandError::Input { name: text.clone(), problem };
        let Some(resolved) = context.view.resolve(context.cwd, text) else {
            let path = line.working_directory.join(text);
            return Err(match std::fs::metadata(path) {
                Ok(_) => cannot("neither a file nor a directory"),
                Err(_) => LocalReason::Missing(text.clone()).into(),
            });
        };
        if resolved.real.len() == 1 {
            return Err(cannot("the root directory"));
        }
        if resolved.is_directory {
            directory::add_inputs(context, text, DirectoryKind::Named)?;
        } else {
            let (_, file) = context.input(text)?;
            if line.image.is_none() {
                program::add_dependencies(context, text, file.executable)?;
            }
        }
    }
    Ok(line.outputs.iter().try_for_each(|text| add_output(context, text))?)
}

/// Declares an output at the real path that `text` leads to. Missing directories are created in the
/// sandbox, and here once there are files for them.
fn add_output(context: &mut Context<'_>, text: &str) -> PlanResult<()> {
    let special = || FrontendError::from(LocalReason::SpecialOutput(text.to_owned()));
    if let Some(resolved) = context.view.resolve(context.cwd, text) {
        if resolved.real.len() == 1 {
            return Err(special());
        }
        context.view.add_traversed(&resolved);
        return if resolved.is_directory {
            context.declare_directory("out", &resolved.real)
        } else {
            context.declare("out", &resolved.real, OutputKind::file(OverwriteMode::Replace))
        };
    }
    let mut missing = Vec::new();
    let mut existing = text.trim_end_matches('/');
    let base = loop {
        let (directory, name) = match existing.rsplit_once('/') {
            Some(("", name)) => ("/", name),
            Some((directory, name)) => (directory.trim_end_matches('/'), name),
            None => (".", existing),
        };
        match name {
            "." => {}
            "" | ".." => return Err(special()),
            name => missing.push(name),
        }
        if let Some(id) = context.directory(directory) {
            break id;
        }
        if matches!(directory, "." | "/") {
            return Err(special());
        }
        existing = directory;
    };
    // It is a dangling link, a file in place of a directory, or a device.
    let first = missing.last().ok_or_else(special)?;
    if context.view.kind(base, first).is_some_and(|kind| kind != EntryKind::Directory) {
        return Err(special());
    }
    let path =
        missing.iter().rev().fold(context.view.path_of(base), |path, name| join(&path, name));
    if text.ends_with('/') {
        context.declare_directory("out", &path)
    } else {
        context.declare("out", &path, OutputKind::file(OverwriteMode::Replace))
    }
}

/// Plans a command without a model.
fn plan_plain(
    mut context: Context<'_>,
    path: &str,
    line: &CommandLine,
    hints: &mut Hints,
) -> Result<PlannedThunk, CommandError> {
    hints.undeclared_inputs = undeclared_inputs(&context, line);
    hints.undeclared_paths = variables::undeclared_paths(&context, &line.passed);
    let launch = program::launch(&mut context, path, &line.words)?;
    context.program = launch.executable;
    let closure = context.closure()?;
    Ok(context.assemble(draft(launch.arguments, line), &closure, false)?)
}

/// Plans a command that has an image and the given inputs, and nothing else of this machine.
fn plan_in_image(
    mut context: Context<'_>,
    image: &ImageRoot,
    line: &CommandLine,
) -> Result<PlannedCommand, CommandError> {
    add_given(&mut context, line)?;
    let mut undeclared_inputs = undeclared_inputs(&context, line);
    // An absolute path probably means the file of the image.
    undeclared_inputs.retain(|word| !word.starts_with('/'));
    context.program = line.working_directory.join(&image.program).components().collect();
    let planned =
        context.assemble(draft(line.words.clone(), line), &Closure::of_image(image.tree), false)?;
    finish(planned, line, Hints { undeclared_inputs, ..Hints::default() })
}

fn draft(arguments: Vec<String>, line: &CommandLine) -> Draft {
    Draft {
        arguments,
        environment: line.passed.clone(),
        strip_colour_unless_tty: false,
        diagnostics: None,
        description: line.words.join(" "),
    }
}

/// Returns the arguments, including the values of `--option=FILE`, that are files or directories
/// here but not in the sandbox.
fn undeclared_inputs(context: &Context<'_>, line: &CommandLine) -> Vec<String> {
    let words = line.words.iter().skip(1);
    let values = words.flat_map(|word| [Some(word.as_str()), word.split_once('=').map(|(_, v)| v)]);
    let mut missing = Vec::new();
    for word in values.flatten() {
        let Some(resolved) = context.view.resolve(context.cwd, word) else { continue };
        let is_visible = context.view.contains(&resolved.real) || context.is_output(&resolved.real);
        if !is_visible && !missing.iter().any(|known| known == word) {
            missing.push(word.to_owned());
        }
    }
    missing
}

/// Information for the user about a plan.
#[derive(Default)]
struct Hints {
    undeclared_inputs: Vec<String>,
    undeclared_paths: Vec<UndeclaredPath>,
    unmodelled: Option<LocalReason>,
}

/// Adds the settings that no model handles: variables, standard input and limits.
fn finish(
    planned: PlannedThunk,
    line: &CommandLine,
    hints: Hints,
) -> Result<PlannedCommand, CommandError> {
    let mut spec = planned.thunk.spec().clone();
    if planned.strip_colour_unless_tty && !line.colour {
        spec.function.arguments.retain(|word| word != model::COLOUR);
    }
    if planned.has_plain_quotes {
        spec.function.environment.remove("LC_CTYPE");
    }
    let passed = line.passed.iter().map(|(name, value)| (name.clone(), value.clone()));
    spec.function.environment.extend(passed);
    spec.stdin = line.stdin.map(Source::Value);
    spec.limits.timeout_ms = line.timeout.map_or(spec.limits.timeout_ms, Span::ms);
    spec.limits.memory_bytes = line.memory_bytes.or(spec.limits.memory_bytes);
    spec.limits.isolation =
        line.isolation.map_or(spec.limits.isolation, |it| it.max(Isolation::Bare));
    spec.limits.devices.clone_from(&line.devices);
    let thunk = Thunk::try_from(spec).map_err(|error| LocalReason::Thunk(error.to_string()))?;
    let PlannedThunk { outputs, description, .. } = planned;
    let Hints { undeclared_inputs, undeclared_paths, unmodelled } = hints;
    Ok(PlannedCommand {
        thunk,
        outputs,
        undeclared_inputs,
        undeclared_paths,
        description,
        unmodelled,
    })
}
