//! The next step after a command line that mesh has refused.

mod synonyms;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, Error};

use self::synonyms::{DESTRUCTIVE, OPTIONS, SETTINGS, TASKS, has};
use crate::args::{definition, spelling};
use crate::config::advice;
use crate::home;
use crate::logging::node_log::NodeLog;

/// Suggestions that clap makes by spelling.
const SIMILAR: [ContextKind; 2] = [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg];

/// Returns the hint, and removes the suggestions of clap that would lead elsewhere.
pub(crate) fn for_refused(line: &[OsString], error: &mut Error) -> Option<String> {
    let rest = if line.len() == 2 { &line[1..] } else { spelling::split(line).1 };
    let words =
        Vec::from_iter(rest.iter().filter_map(|it| it.to_str()).take_while(|it| *it != "--"));
    let words = words.trim_prefix(&["help"]);
    let mut root = definition();
    root.build();
    let (mut command, mut depth) = (&root, 0);
    while let Some(inner) = words.get(depth).and_then(|word| command.find_subcommand(word)) {
        (command, depth) = (inner, depth + 1);
    }
    let wrong = error.get(ContextKind::InvalidArg).map_or_default(ToString::to_string);
    // The advice to write `--` before an unknown option would make it the name of a program or a file.
    error.remove(ContextKind::Suggested);
    let similar = SIMILAR.into_iter().find_map(|kind| harmless(command, error.remove(kind)?));
    let path = words[..depth].join(" ");
    let known = match error.kind() {
        ErrorKind::ValueValidation | ErrorKind::InvalidValue if depth > 0 => {
            return command.get_arguments().find(|it| it.to_string() == wrong).map(described);
        }
        ErrorKind::ArgumentConflict | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            return None;
        }
        // These have the subcommand `list`, and no machines or cache.
        _ if command.find_subcommand("list").is_some() => None,
        _ if command.has_subcommands() => {
            let is_task = depth > 0
                || words.contains(&":::")
                || words
                    .first()
                    .is_some_and(|it| !it.starts_with('-') && for_task(&[it]).is_some());
            spelling::for_misplaced(line)
                .or_else(|| spelling::for_program(line).filter(|_| !is_task))
                .or_else(|| for_task(words))
        }
        ErrorKind::UnknownArgument if wrong.starts_with('-') => spelling::for_program(line)
            .or_else(|| synonym(command, &wrong).map(|option| format!("use {}", described(option))))
            .or_else(|| for_task(words).filter(|_| path == "log"))
            .or_else(|| for_task(&[&wrong]).filter(|_| names_task(&wrong)))
            .or_else(|| other_commands(&root, &wrong).filter(|_| similar.is_none())),
        _ => {
            let takes_program = command.get_positionals().any(Arg::is_last_set);
            let meant = long(command, &wrong).or_else(|| synonym(command, &wrong));
            spelling::for_misplaced(line)
                .or_else(|| meant.map(|option| format!("use {}", described(option))))
                .or_else(|| for_task(words).filter(|_| !takes_program))
        }
    };
    known.or_else(|| {
        let question = similar.map_or_default(|name| format!("did you mean `{name}`? "));
        Some(question + &for_command(command, &path, wrong.starts_with('-')))
    })
}

/// Returns true if an option has the same meaning in all tools and commands. Most short ones do not.
fn names_task(option: &str) -> bool {
    option.starts_with("--") && option != "--rm" || option == "-S"
}

/// Returns the best suggestion of clap, unless it is destructive or hidden.
fn harmless(command: &Command, suggested: ContextValue) -> Option<String> {
    let best = match suggested {
        ContextValue::Strings(mut names) => names.pop()?,
        name => name.to_string(),
    };
    let is_shown = match best.strip_prefix("--") {
        Some(name) => long(command, name).is_some(),
        None => command.get_subcommands().any(|it| it.get_name() == best && !it.is_hide_set()),
    };
    (is_shown && !has(DESTRUCTIVE, &best)).then_some(best)
}

fn long<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|it| it.get_long() == Some(name) && !it.is_hide_set())
}

fn synonym<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let mut entries = OPTIONS.iter().filter(|(names, _)| has(names, word.trim_start_matches('-')));
    entries.find_map(|(_, name)| long(command, name))
}

fn described(option: &Arg) -> String {
    format!("{option}: {}", option.get_help().cloned().unwrap_or_default())
}

/// Names the commands that have an option.
fn other_commands(root: &Command, option: &str) -> Option<String> {
    let name = option.strip_prefix("--").filter(|_| !has(DESTRUCTIVE, option))?;
    let owners = root.get_subcommands().filter(|it| !it.is_hide_set() && long(it, name).is_some());
    let owners = Vec::from_iter(owners.map(|it| format!("`mesh {}`", it.get_name())));
    (!owners.is_empty()).then(|| format!("{option} is an option of {}", owners.join(", ")))
}

fn for_task(words: &[&str]) -> Option<String> {
    let names = words.iter().filter_map(|word| word.trim_start_matches("--").split('=').next());
    let is_meant = |entry| names.clone().any(|name| has(entry, name));
    if is_meant(SETTINGS) {
        return Some(advice::for_words(words));
    }
    let (_, text) = TASKS.iter().find(|(entry, _)| is_meant(entry))?;
    let home = home::directory().unwrap_or_else(|_| "MESH_HOME".into());
    let text = text.replace("{log}", &NodeLog::path(&home).to_string_lossy());
    Some(text.replace("{home}", &home.to_string_lossy()).replace("{words}", &words.join(" ")))
}

/// Says what a command accepts.
fn for_command(command: &Command, path: &str, lists_options: bool) -> String {
    if path.is_empty() {
        return "`mesh --help` lists the commands; `mesh build -- CMD` runs any build, and \
                `mesh run -- CMD` any other command"
            .to_owned();
    }
    let options = command.get_arguments().filter(|it| !it.is_hide_set()).filter_map(Arg::get_long);
    let options = options.filter(|it| *it != "help").map(|it| format!("--{it}"));
    let inner = command.get_subcommands().map(|it| it.get_name().to_owned());
    let all = Vec::from_iter(inner.chain(options));
    let needed = command.get_positionals().filter(|it| it.is_required_set());
    let mut lines = Vec::from_iter(needed.map(|it| {
        let place = if it.is_last_set() { "-- " } else { "" };
        format!("`mesh {path}` needs {place}{}", described(it))
    }));
    if lists_options || lines.is_empty() {
        let all = if all.is_empty() { "no options".to_owned() } else { all.join(", ") };
        lines.push(format!("`mesh {path}` has {all}"));
    }
    lines.extend(command.get_after_help().map(ToString::to_string));
    lines.join("\n")
}
