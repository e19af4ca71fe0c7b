//! `mesh install-links`: links to mesh with the names of tools, for the beginning of `PATH`.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use mesh_frontend::tool_names_in;

use crate::args::InstallLinksArgs;
use crate::error::CliError;
use crate::output::{print_data, print_line};
use crate::text::counted;
use crate::{exit, programs};

pub(crate) fn run(args: &InstallLinksArgs) -> Result<(), CliError> {
    let own = programs::own()?;
    fs::create_dir_all(&args.directory).map_err(CliError::io(&args.directory))?;
    let directory = args.directory.canonicalize().map_err(CliError::io(&args.directory))?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let others: Vec<PathBuf> =
        std::env::split_paths(&path).filter(|other| *other != directory).collect();
    let names = tool_names_in(&others);
    names.iter().try_for_each(|name| link(&directory.join(name), &own))?;
    print_line(format_args!(
        "created {} in {}",
        counted(names.len(), "link"),
        directory.display()
    ))?;
    print_data(format_args!("export PATH={}:$PATH", directory.display()))
}

fn link(path: &Path, own: &Path) -> Result<(), CliError> {
    match fs::read_link(path) {
        Ok(target) if target == own => return Ok(()),
        // It may lead to another copy of mesh.
        Ok(_) => fs::remove_file(path).map_err(CliError::io(path))?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(_) => {
            let text = format!("{} exists and is not a link", path.display());
            return Err(CliError::new(exit::USAGE, text).hint("name an empty or new directory"));
        }
    }
    symlink(own, path).map_err(CliError::io(path))
}
