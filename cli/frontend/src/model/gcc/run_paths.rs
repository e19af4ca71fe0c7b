//! Makes the run paths of libtool relative, for `--map-paths`.
//!
//! Until they are installed, libtool keeps libraries in directories named `.libs`, and links their users with the
//! absolute paths of these directories. It never moves such a file, but links it again to install it. A path from `$ORIGIN`
//! (ld.so(8)) therefore finds the same libraries. Other builds may copy their programs, or check the run path as CMake does.

use std::path::Path;
use std::rc::Rc;

use crate::call::options::{Invocation, Mode};
use crate::context::Context;

const DIRECTORY: &str = "/.libs";

/// Returns the words of a link with relative run paths, or `None` if they stay as they are.
pub(super) fn relative(
    context: &Context<'_>,
    call: &Invocation,
    words: &[String],
) -> Option<Vec<String>> {
    let output = call.output.as_ref().filter(|_| call.mode == Mode::Link)?;
    let origin = in_project(context, output.rfind('/').map_or(".", |at| &output[..=at]))?;
    let mut mapped = words.to_vec();
    let mut for_linker = Vec::new();
    for (at, pair) in words.windows(2).enumerate().filter(|(_, pair)| pair[0] == "-Wl,-rpath") {
        let path = pair[1].strip_prefix("-Wl,").filter(|path| !path.contains([',', ':']))?;
        // The linker searches run paths too, in their order, but has another `$ORIGIN`.
        for_linker.push(format!("-Wl,-rpath-link,{path}"));
        if path.starts_with('/')
            && path.ends_with(DIRECTORY)
            && let Some(directory) = in_project(context, path)
        {
            mapped[at + 1] = format!("-Wl,{}", from_origin(&origin, &directory));
            mapped.append(&mut for_linker);
        }
    }
    (mapped != words).then_some(mapped)
}

/// Returns the real path of a directory, if it is in the project and a run path can name it.
fn in_project(context: &Context<'_>, path: &str) -> Option<Rc<str>> {
    let real = context.view.resolve(context.cwd, path)?.real;
    let is_plain = !real.contains([',', ':', '$']);
    (is_plain && Path::new(&*real).starts_with(context.view.root()?)).then_some(real)
}

fn from_origin(origin: &str, directory: &str) -> String {
    let common = origin.split('/').zip(directory.split('/')).take_while(|(a, b)| a == b).count();
    let up = origin.split('/').skip(common).map(|_| "..");
    let parts = ["$ORIGIN"].into_iter().chain(up).chain(directory.split('/').skip(common));
    Vec::from_iter(parts).join("/")
}
