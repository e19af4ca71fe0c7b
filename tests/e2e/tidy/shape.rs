//! Finds import cycles and types with too many methods.
//!
//! A cycle is one among the modules that have the same parent, each with all that is below it. A module and its parent
//! may use each other, but a name that the parent only imports belongs to the module that defines it. Tests do not count.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{expand, modules, tokens};

/// Maximum number of functions in all inherent `impl` blocks of a type.
const METHODS_MAX: usize = 50;

/// Maximum number of `use` declarations through which a name is followed. One may seem to import itself.
const HOPS_MAX: usize = 8;

/// Segments from the root of a crate, of which the first is `crate`.
type Path<'a> = Vec<&'a str>;

/// Returns the imports of a crate that are part of a cycle, and its large types. See [`modules`] for `sources`.
pub(super) fn faults(name: &str, sources: &BTreeMap<String, String>) -> Vec<String> {
    let modules = modules(sources);
    let all = Crate::of(&modules);
    let (imports, shown) =
        (all.imports(), |path: &[&str]| format!("{name}: {}", path[1..].join("::")));
    let cycles = on_cycles(&imports)
        .into_iter()
        .map(|(from, to)| format!("{} imports {}", shown(from), to[to.len() - 1]));
    let large = all.methods().into_iter().filter(|(_, count)| *count > METHODS_MAX);
    cycles
        .chain(large.map(|(path, count)| format!("{} has methods: {count}", shown(&path))))
        .collect()
}

/// The modules of a crate that are files.
struct Crate<'a>(BTreeMap<Path<'a>, Module<'a>>);

#[derive(Default)]
struct Module<'a> {
    /// All paths that it names.
    paths: BTreeSet<Path<'a>>,
    /// Those of its `use` declarations by their names, and the modules from which it imports all names.
    imported: BTreeMap<&'a str, Path<'a>>,
    globs: Vec<Path<'a>>,
    defined: BTreeSet<&'a str>,
    /// The type of each inherent `impl` block, and its number of functions.
    blocks: Vec<(Path<'a>, usize)>,
}

impl<'a> Module<'a> {
    fn read(own: &Path<'a>, tokens: &[&'a str]) -> Self {
        let (mut module, mut rest) = (Self::default(), tokens);
        loop {
            rest = match rest {
                ["use", tree @ ..] if tree[0] != "<" => {
                    expand(own.clone(), tree, &mut |path, name| {
                        match name {
                            "*" => module.globs.push(path[..path.len() - 1].to_vec()),
                            _ => _ = module.imported.insert(name, path.clone()),
                        }
                        module.paths.insert(path);
                    })
                }
                [_, "::", ..] => {
                    expand(own.clone(), rest, &mut |path, _| _ = module.paths.insert(path))
                }
                ["struct" | "enum" | "trait" | "type" | "fn" | "const" | "static", name, ..] => {
                    module.defined.insert(name);
                    &rest[1..]
                }
                [_, rest @ ..] => rest,
                [] => break,
            };
        }
        // Elsewhere, `impl` begins the type of a parameter or a result.
        let begins_item = |at: usize| at == 0 || ["}", ";", "]", "{"].contains(&tokens[at - 1]);
        let starts = (0..tokens.len()).filter(|at| tokens[*at] == "impl" && begins_item(*at));
        module.blocks.extend(starts.filter_map(|at| inherent_block(own, &tokens[at + 1..])));
        module
    }
}

/// Returns the type and the number of functions of the block whose `impl` precedes these tokens, unless it is of a trait.
fn inherent_block<'a>(module: &Path<'a>, tokens: &[&'a str]) -> Option<(Path<'a>, usize)> {
    let (header, body) = tokens.split_at(tokens.iter().position(|it| *it == "{")?);
    let header = if header[0] == "<" { &header[group(header, ["<", ">"]).0..] } else { header };
    if header.iter().take_while(|it| **it != "where").any(|it| *it == "for") {
        return None;
    }
    let mut name = Path::new();
    expand(module.clone(), header, &mut |path, _| name = path);
    let (_, outer) = group(body, ["{", "}"]);
    Some((name, outer.windows(2).filter(|pair| pair[0] == "fn" && pair[1] != "(").count()))
}

/// Returns the length of the group in brackets with which the tokens begin, and those of them that no inner group has.
fn group<'a>(tokens: &[&'a str], [open, close]: [&str; 2]) -> (usize, Vec<&'a str>) {
    let (mut depth, mut outer) = (0, Vec::new());
    for (at, token) in tokens.iter().copied().enumerate() {
        let is_arrow = token == ">" && tokens[at - 1] == "-";
        depth += i32::from(token == open) - i32::from(token == close && !is_arrow);
        match depth {
            0 => return (at + 1, outer),
            1 => outer.push(token),
            _ => {}
        }
    }
    panic!("{open} is not closed");
}

impl<'a> Crate<'a> {
    fn of(modules: &'a BTreeMap<String, &str>) -> Self {
        let modules = modules.iter().map(|(name, code)| {
            let path = Path::from_iter(name.split("::"));
            let module = Module::read(&path, &tokens(code));
            (path, module)
        });
        Self(modules.collect())
    }

    /// Follows a path through `use` declarations. Returns it with the length of the part that is a module.
    fn resolve(&self, path: &Path<'a>) -> (Path<'a>, usize) {
        let known = |path: &[&'a str]| {
            (1..=path.len()).rfind(|end| self.0.contains_key(&path[..*end])).unwrap()
        };
        let mut path = path.clone();
        for _ in 0..HOPS_MAX {
            let (module, rest) = path.split_at(known(&path));
            let Some(origin) = rest.first().and_then(|name| self.origin(module, name)) else {
                break;
            };
            path = [&origin, &rest[1..]].concat();
        }
        let length = known(&path);
        (path, length)
    }

    /// Returns the path from which a module has imported a name.
    fn origin(&self, module: &[&'a str], name: &'a str) -> Option<Path<'a>> {
        let Module { imported, globs, defined, .. } = &self.0[module];
        let has_name =
            |it: &Module<'_>| it.defined.contains(name) || it.imported.contains_key(name);
        imported.get(name).cloned().or_else(|| {
            let glob = globs.iter().find(|it| self.0.get(*it).is_some_and(has_name))?;
            (!defined.contains(name)).then(|| [glob, &[name][..]].concat())
        })
    }

    /// Returns for each module those with the same parent that it uses.
    fn imports(&self) -> BTreeMap<Path<'a>, BTreeSet<Path<'a>>> {
        let mut imports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (from, module) in self.0.iter() {
            for (to, length) in module.paths.iter().map(|path| self.resolve(path)) {
                if let Some(fork) = from.iter().zip(&to[..length]).position(|(a, b)| a != b) {
                    imports.entry(from[..=fork].to_vec()).or_default().insert(to[..=fork].to_vec());
                }
            }
        }
        imports
    }

    /// Returns the number of methods of each type.
    fn methods(&self) -> BTreeMap<Path<'a>, usize> {
        let mut methods = BTreeMap::new();
        for (name, count) in self.0.values().flat_map(|module| &module.blocks) {
            *methods.entry(self.resolve(name).0).or_default() += count;
        }
        methods
    }
}

/// Returns the edges of a graph from whose end there is a way back to their start.
fn on_cycles<T: Ord>(graph: &BTreeMap<T, BTreeSet<T>>) -> Vec<(&T, &T)> {
    let reaches = |start, goal| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(node) = open.pop() {
            open.extend(graph.get(node).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
        seen.contains(goal)
    };
    let edges = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    edges.filter(|(from, to)| reaches(*to, *from)).collect()
}

/// Returns the faults of a small crate, in which `low/a.rs` has this text.
fn sample(text: &str) -> Vec<String> {
    let files = [
        ("lib", "mod high; mod low; pub use high::High as Top;"),
        ("high", "use crate::low::b::B; pub struct High;"),
        ("low/mod", "mod a; mod b; pub use self::b::*; use a::A; struct Own;"),
        ("low/a", text),
        ("low/b", "use super::a::A; pub struct B; impl B { fn new() {} }"),
        ("low/tests/more", "use crate::Top;"),
    ];
    faults("x", &files.map(|(file, text)| (file.to_owned(), text.to_owned())).into())
}

#[test]
fn a_cycle_is_found_in_each_spelling_and_at_each_level() {
    assert_eq!(sample("use super::Own; use std::fmt; use time::time;"), [""; 0]);
    for text in ["use super::b::B;", "use super::B;", "use crate::low; fn f() { low::b::g() }"] {
        assert_eq!(sample(text), ["x: low::a imports b", "x: low::b imports a"], "{text}");
    }
    assert_eq!(sample("use crate::Top;"), ["x: high imports low", "x: low imports high"]);
}

#[test]
fn the_methods_of_a_type_add_up_over_its_files() {
    let with = |count| {
        let methods = "fn f(g: fn(), h: impl Fn()) { fn inner() {} }".repeat(count);
        sample(&format!(
            "use super::B as C; impl<F: Fn() -> u8> C<F> where for<'a> F: Send {{ {methods} }}
             impl Drop for C {{ fn drop() {{}} }} struct B; impl B {{ fn other() {{}} }}"
        ))
    };
    let cycle = with(0).len();
    assert_eq!(with(49)[cycle..], [""; 0]);
    assert_eq!(with(50)[cycle..], ["x: low::b::B has methods: 51"]);
}
