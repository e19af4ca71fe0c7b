//! Thin archives, which name their members instead of containing them (GNU ar manual, modifier
//! `T`). A tool that reads one also reads the members.

use mesh_protocol::thunk::{Source, Thunk};
use object::read::archive::ArchiveFile;

use super::read_head;
use crate::call::archiver;
use crate::context::Context;
use crate::plan::FileSource;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;
use crate::view::ResolvedPath;

/// Begins a thin archive.
const MAGIC: &[u8; 8] = b"!<thin>\n";

/// Whole content of an archive without members, which `ar` never writes as a thin one.
const EMPTY: &[u8; 8] = b"!<arch>\n";

/// Maximum depth of thin archives in thin archives.
const DEPTH_MAX: usize = 32;

/// Adds the members of an archive to the view if the archive is thin.
pub(crate) fn add_members(
    context: &mut Context<'_>,
    archive: &ResolvedPath,
    file: &FileSource,
) -> PlanResult<()> {
    let mut found = Vec::new();
    collect(context, &archive.real, file, 0, &mut found)?;
    found.iter().try_for_each(|member| context.input(member).map(drop))
}

/// Collects the members of a thin archive. A thin archive in another one is replaced by its
/// members, as `ar` does.
fn collect(
    context: &Context<'_>,
    archive: &str,
    file: &FileSource,
    depth: usize,
    found: &mut Vec<String>,
) -> PlanResult<bool> {
    let Some(members) = members(context, archive, file)? else { return Ok(false) };
    if depth > DEPTH_MAX {
        return Err(LocalReason::ThinArchive(archive.to_owned()).into());
    }
    for member in members {
        let resolved = context.resolve(&member)?;
        let file = context.view.source(&resolved.real)?;
        if !collect(context, &resolved.real, &file, depth + 1, found)? {
            found.push(member);
        }
    }
    Ok(true)
}

/// Returns the paths of the members, or `None` if the file is no thin archive. An archive without
/// members may have been meant as one.
pub(crate) fn members(
    context: &Context<'_>,
    archive: &str,
    file: &FileSource,
) -> PlanResult<Option<Vec<String>>> {
    if archive.ends_with(".o") {
        return Ok(None);
    }
    let named = match &file.source {
        Source::Output(output) => context.view.files.thunk(output.thunk).and_then(|it| given(&it)),
        Source::Value(_) => written(context, archive)?,
    };
    let Some((directory, names)) = named else { return Ok(None) };
    names.iter().for_each(|name| context.view.note_content_path(name));
    let is_absolute = |name: &String| name.starts_with('/');
    let path = |name| if is_absolute(&name) { name } else { format!("{directory}/{name}") };
    Ok(Some(names.into_iter().map(path).collect()))
}

/// Returns the working directory and the members of a call of `ar` that writes a thin archive.
fn given(thunk: &Thunk) -> Option<(String, Vec<String>)> {
    let function = &thunk.spec().function;
    let (_, words) = function.arguments.split_first()?;
    let tool = Tool::suggested_by(function.executable.as_str().as_ref());
    let call = (tool == Some(Tool::Archiver)).then(|| archiver::parse(words))?.ok()?;
    call.is_thin().then(|| (function.working_directory.as_str().to_owned(), call.members))
}

/// Returns the directory of an archive and the members that it names, if it is thin.
fn written(context: &Context<'_>, archive: &str) -> PlanResult<Option<(String, Vec<String>)>> {
    let mut head = [0; MAGIC.len()];
    read_head(archive, &mut head);
    let names = match &head {
        EMPTY if has_length(archive, EMPTY.len()) => Vec::new(),
        MAGIC => names(&context.view.read(archive)?)
            .ok_or_else(|| LocalReason::ThinArchive(archive.to_owned()))?,
        _ => return Ok(None),
    };
    let directory = archive.rsplit_once('/').map_or("", |(directory, _)| directory);
    Ok(Some((directory.to_owned(), names)))
}

fn has_length(path: &str, length: usize) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.len() == length as u64)
}

/// Returns the names in a thin archive, which are relative to its directory. Returns `None` if the
/// archive is damaged, or refers to a member of another archive.
fn names(archive: &[u8]) -> Option<Vec<String>> {
    let members = ArchiveFile::parse(archive).ok()?.members();
    members.map(|member| String::from_utf8(member.ok()?.name().to_vec()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    #[test]
    fn names_are_relative_to_the_archive() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("lib/deep")).unwrap();
        let members = ["lib/deep/a.o", "b.o", "lib/a_name_with_more_than_sixteen_letters.o"];
        for member in members {
            std::fs::write(dir.path().join(member), "").unwrap();
        }
        let mut ar = std::process::Command::new("ar");
        let made = ar.current_dir(dir.path()).args(["cDPrST", "lib/l.a"]).args(members);
        assert!(made.status().unwrap().success());
        let archive = std::fs::read(dir.path().join("lib/l.a")).unwrap();
        assert!(archive.starts_with(MAGIC));
        let relative = ["deep/a.o", "../b.o", "a_name_with_more_than_sixteen_letters.o"];
        assert_eq!(names(&archive).unwrap(), relative);
    }

    #[test]
    fn damaged_archives() {
        Fuzz::new("ar").run(|bytes| names(bytes).is_some());
    }
}
