//! Follows a path name by name, as the kernel does (path_resolution(7)). The caller looks at the files.

use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

/// Maximum number of symbolic links on a path, as in Linux.
pub const LINKS_MAX: usize = 40;

/// A walk from the root.
#[derive(Debug)]
pub struct Walk {
    here: PathBuf,
    rest: Vec<OsString>,
    links: usize,
}

impl Walk {
    /// Begins a walk along an absolute path.
    pub fn new(path: &Path) -> Self {
        Self { here: PathBuf::from("/"), rest: steps(path), links: 0 }
    }

    /// Goes to the next name, whose directory has no links in its path. Returns false at the end.
    pub fn advance(&mut self) -> bool {
        while let Some(step) = self.rest.pop() {
            if step != ".." {
                self.here.push(step);
                return true;
            }
            self.here.pop();
        }
        false
    }

    /// Continues along the text of the link that the walk has reached. Fails after too many.
    pub fn follow(&mut self, text: &Path) -> Result<(), Errno> {
        if self.links == LINKS_MAX {
            return Err(Errno::LOOP);
        }
        self.links += 1;
        self.here.pop();
        if text.is_absolute() {
            self.here = PathBuf::from("/");
        }
        self.rest.extend(steps(text));
        Ok(())
    }

    /// Returns the place that the walk has reached.
    pub fn here(&self) -> &Path {
        &self.here
    }

    /// Returns the steps that are left, the last one first.
    pub fn rest(&self) -> &[OsString] {
        &self.rest
    }

    /// Returns true if no step is left.
    pub fn is_last(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the place with the steps that are left.
    pub fn into_path(self) -> PathBuf {
        self.rest.iter().rev().fold(self.here, |path, step| path.join(step))
    }
}

/// Returns the steps of a path, the last one first.
pub fn steps(path: &Path) -> Vec<OsString> {
    let steps = path.components().filter_map(|step| match step {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    steps.rev().collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn resolve(path: &Path) -> Result<PathBuf, Errno> {
        let mut walk = Walk::new(path);
        while walk.advance() {
            walk.here().read_link().map_or(Ok(()), |text| walk.follow(&text))?;
        }
        Ok(walk.into_path())
    }

    #[test]
    fn a_walk_ends_where_the_kernel_does() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        std::fs::create_dir_all(at("a/b")).unwrap();
        for (link, text) in
            [("relative", "a/b".into()), ("absolute", at("a")), ("a/up", "..".into())]
        {
            symlink::<PathBuf, _>(text, at(link)).unwrap();
        }
        for path in ["relative/..", "absolute/./b", "a/up/relative", "a/b/../up/absolute/"] {
            assert_eq!(resolve(&at(path)), Ok(at(path).canonicalize().unwrap()), "{path}");
        }
        symlink("loop", at("loop")).unwrap();
        assert_eq!(resolve(&at("loop")), Err(Errno::LOOP));
    }
}
