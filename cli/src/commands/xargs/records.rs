//! Records of `mesh xargs` for later: the job log and the directory of results, as GNU parallel writes them.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use mesh_runner::Items;

use super::{Job, line_of};
use crate::commands::output_file;
use crate::error::CliError;

const HEADER: &str = "Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n";

/// The job log.
pub(super) struct JobLog {
    file: File,
    path: PathBuf,
    /// Numbers of the commands that are not run again.
    known: BTreeSet<u64>,
}

impl JobLog {
    /// Opens a job log. It begins anew, unless it is resumed or `+` stands before its path.
    pub(super) fn open(path: &Path, is_resumed: bool) -> Result<Self, CliError> {
        let continued = path.as_os_str().as_bytes().strip_prefix(b"+").map(OsStr::from_bytes);
        let path = continued.map_or(path, Path::new);
        let failed = || CliError::io(path);
        let mut options = OpenOptions::new();
        options.read(true).create(true);
        match is_resumed || continued.is_some() {
            true => options.append(true),
            false => options.write(true).truncate(true),
        };
        let mut file = output_file::open(path, &options).map_err(failed())?;
        let mut text = String::new();
        // Reading a pipe or a terminal would wait forever.
        let is_continued = is_resumed || continued.is_some();
        if is_continued && file.metadata().map_err(failed())?.is_file() {
            file.read_to_string(&mut text).map_err(failed())?;
        }
        let numbers = text.lines().filter_map(|line| line.split('\t').next()?.parse().ok());
        let known = numbers.collect();
        if text.is_empty() {
            file.write_all(HEADER.as_bytes()).map_err(failed())?;
        }
        Ok(Self { file, path: path.to_owned(), known })
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.known.contains(&number)
    }

    pub(super) fn add(&mut self, job: &Job) -> Result<(), CliError> {
        let (code, signal) = match &job.end {
            Ok(end) if end.signal.is_some() => (0, end.signal.unwrap_or(0)),
            Ok(end) => (end.code, 0),
            Err(_) => (u8::MAX, 0),
        };
        let started = job.started.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let line = format!(
            "{}\t{}\t{started:.3}\t{:10.3}\t0\t0\t{code}\t{signal}\t{}\n",
            job.task.tag.number,
            job.member.as_deref().unwrap_or(":"),
            job.time.as_secs_f64(),
            line_of(&job.task.command.words).replace('\n', " "),
        );
        self.file.write_all(line.as_bytes()).map_err(CliError::io(&self.path))
    }
}

/// Returns a name for the directory of an item. No other item has it.
fn directory_name(item: &OsStr) -> OsString {
    let mut name = if item == "." || item == ".." { vec![b'\\'] } else { Vec::new() };
    for byte in item.as_bytes() {
        match byte {
            b'/' => name.extend(b"\\_"),
            b'\\' => name.extend(b"\\\\"),
            other => name.push(*other),
        }
    }
    OsString::from_vec(name)
}

/// Writes output to `DIR/1/ITEM/stdout` and `DIR/1/ITEM/stderr`; more items are further levels.
pub(super) fn write_results(
    directory: &Path,
    items: &Items,
    output: [&mut (impl Read + Seek); 2],
) -> Result<(), CliError> {
    let mut place = directory.to_owned();
    for (position, item) in (1..).zip(items) {
        place.push(position.to_string());
        place.push(directory_name(item));
    }
    fs::create_dir_all(&place).map_err(CliError::io(&place))?;
    for (name, from) in ["stdout", "stderr"].into_iter().zip(output) {
        let path = place.join(name);
        let written = from.rewind().and_then(|()| io::copy(from, &mut File::create(&path)?));
        written.map_err(CliError::io(&path))?;
    }
    Ok(())
}
