//! Files that include others by paths with the root of the project, as CMake's files for unity builds and precompiled
//! headers do. A relocated step has these files with the common root.

use std::collections::BTreeSet;
use std::rc::Rc;

use memchr::memmem;
use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::common_root;
use mesh_protocol::thunk::Source;

use super::Context;
use crate::view::is_below;

/// A text with the common root, and the paths that it had.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Moved {
    text: String,
    paths: Vec<String>,
}

impl Context<'_> {
    /// Lets the files of the view move that include these paths. If they cannot, the step is bound to the path of its project.
    /// The `precompiled` files are no texts.
    pub(crate) fn move_includes(
        &mut self,
        paths: &BTreeSet<String>,
        precompiled: &BTreeSet<Rc<str>>,
    ) {
        let Some(first) = paths.first() else { return };
        let Some(files) = self.moved_includes(paths, precompiled) else {
            return self.view.note_content_path(first);
        };
        for (path, content, moved) in files {
            self.view.keep_separate(&path);
            self.moved_texts.push((content, moved));
        }
    }

    /// Returns each file with the root, its content, and its content with the common root.
    fn moved_includes(
        &self,
        paths: &BTreeSet<String>,
        precompiled: &BTreeSet<Rc<str>>,
    ) -> Option<Vec<(Rc<str>, ValueName, ValueName)>> {
        // Only then has the scan looked for uses of absolute names.
        let root = self.view.root().filter(|_| self.file_name_uses.has_moving_paths)?;
        let (mut files, mut open) = (Vec::new(), paths.clone());
        for (path, known) in self.view.regular_files.iter().filter(|it| !precompiled.contains(it.0))
        {
            let Source::Value(content) = known.file.source else { return None };
            let cache = &self.caches.texts.moved;
            let moved = self.by_content(cache, path, &known.file, (), |it| moved(it, root)).ok()?;
            let moved = (*moved).as_ref()?;
            if !moved.paths.is_empty() {
                is_below(path, root).then_some(())?;
                moved.paths.iter().for_each(|it| _ = open.remove(it));
                files.push((
                    Rc::clone(path),
                    content,
                    self.view.files.put(moved.text.as_bytes()).ok()?,
                ));
            }
        }
        (open.is_empty() && !self.has_read_changed_file.get()).then_some(files)
    }
}

/// Returns `None` unless a text with the root has nothing but directives, blank lines and comments, each within its line.
fn moved(bytes: &[u8], root: &str) -> Option<Moved> {
    let mut moved = Moved { text: String::new(), paths: Vec::new() };
    if memmem::find(bytes, root.as_bytes()).is_none() {
        return Some(moved);
    }
    for line in std::str::from_utf8(bytes).ok()?.split_inclusive('\n') {
        let words = line.trim_end();
        let path = words.strip_prefix("#include \"").and_then(|it| it.strip_suffix('"'));
        let comment = words.strip_prefix("/*").and_then(|it| it.strip_suffix("*/"));
        match path.filter(|it| is_below(it, root) && !it.contains('"')) {
            Some(path) if !path[root.len()..].contains(root) => {
                moved.text += &line.replacen(root, common_root(), 1);
                moved.paths.push(path.to_owned());
            }
            _ if words.contains(root) || words.contains('\\') => return None,
            _ if words.is_empty()
                || path.is_some()
                || words.starts_with('#') && !words.contains('"') && !words.contains("/*")
                || comment.is_some_and(|it| !it.contains("*/")) =>
            {
                moved.text += line;
            }
            _ => return None,
        }
    }
    Some(moved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_includes_move() {
        let list = "/* generated */\n\n#pragma GCC system_header\n#ifdef __cplusplus\n#include <map>\n\
                    #include \"/p/a.c\"\n#include \"b.c\"\n#endif // __cplusplus\n";
        let wanted =
            Moved { text: list.replace("/p", common_root()), paths: vec!["/p/a.c".to_owned()] };
        assert_eq!(moved(list.as_bytes(), "/p"), Some(wanted));
        for other in [
            "char *a = \"/p\";",
            "R\"(",
            "/* /p */",
            "/* a */ b; /* c */",
            "#line 1 \"/p/a.y\"",
            "#if 1 /*",
            "#define A R\"(",
        ] {
            assert_eq!(moved(format!("{other}\n{list}").as_bytes(), "/p"), None, "{other}");
        }
    }
}
