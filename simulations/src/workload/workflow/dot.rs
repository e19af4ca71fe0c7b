//! DOT graphs as SimGrid and DAGGEN use them: the `size` of a node is its floating-point operations,
//! and that of an edge its bytes.
//!
//! The nodes `root` and `end` need no size. An edge without a size above 0 is a dependency without data.

use std::collections::BTreeSet;

use foldhash::{HashMap, HashSet};

use super::{FILE_BYTES_MAX, Step, class_of};
use crate::input::{Meter, Notes, SECONDS_MAX, ensure_room, ensure_short, number};
use crate::limits::{EDGES_MAX, NESTING_MAX};
use crate::platform::UNIT_FLOPS;

/// Memory for a node or an edge until the graph is sorted, in bytes. Their text may be far shorter.
const ITEM_BYTES: u64 = 400;

/// Attributes that only concern the drawing.
const DRAWING: [&str; 9] = [
    "label",
    "color",
    "fillcolor",
    "fontcolor",
    "fontname",
    "fontsize",
    "shape",
    "style",
    "penwidth",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Token<'a> {
    Word(&'a str),
    /// Text in quotation marks or angle brackets, which is never a keyword.
    Quoted(&'a str),
    Sign(&'a str),
    End,
}

/// Sizes that new nodes and edges get.
#[derive(Clone, Copy, Default)]
struct Defaults<'a> {
    node: Option<&'a str>,
    edge: Option<&'a str>,
}

struct Parser<'a, 'n> {
    text: &'a str,
    /// Text after `token`.
    rest: &'a str,
    token: Token<'a>,
    /// Names and sizes, in the order of their first mention.
    nodes: Vec<(&'a str, Option<&'a str>)>,
    positions: HashMap<&'a str, usize>,
    edges: Vec<(usize, usize, Option<&'a str>)>,
    meter: Meter,
    notes: &'n mut Notes,
}

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Vec<Step>, String> {
    let (nodes, positions, edges, meter) = Default::default();
    let mut parser =
        Parser { text, rest: text, token: Token::End, nodes, positions, edges, meter, notes };
    parser.graph().map_err(|problem| {
        let read = &parser.text[..parser.text.len() - parser.rest.len()];
        format!("line {}: {problem}", 1 + read.matches('\n').count())
    })?;
    ensure_room(
        (parser.nodes.len() + parser.edges.len()) as u64 * ITEM_BYTES + 2 * text.len() as u64,
    )?;
    parser.into_steps()
}

impl<'a> Parser<'a, '_> {
    /// Reads the next token.
    fn advance(&mut self) -> Result<(), String> {
        loop {
            self.rest = self.rest.trim_start();
            self.rest = if let Some(comment) = self.rest.strip_prefix("/*") {
                comment.split_once("*/").ok_or("the comment does not end")?.1
            } else if self.rest.starts_with("//") || self.rest.starts_with('#') {
                self.rest.split_once('\n').map_or("", |(_, rest)| rest)
            } else {
                break;
            };
        }
        let rest = self.rest;
        let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '.' || !c.is_ascii();
        let (token, length) = match rest.chars().next() {
            None => (Token::End, 0),
            Some(open @ ('"' | '<')) => {
                let end = closing(rest, open).ok_or("the text does not end")?;
                (Token::Quoted(&rest[1..end]), end + 1)
            }
            _ if rest.starts_with("->") || rest.starts_with("--") => (Token::Sign(&rest[..2]), 2),
            Some(first) if is_word(first) || first == '-' => {
                let length = rest.char_indices().skip(1).find(|&(_, c)| !is_word(c));
                let length = length.map_or(rest.len(), |(at, _)| at);
                (Token::Word(&rest[..length]), length)
            }
            Some(_) => (Token::Sign(&rest[..1]), 1),
        };
        ensure_short("a name", length)?;
        self.meter.advance(length)?;
        (self.token, self.rest) = (token, &rest[length..]);
        Ok(())
    }

    /// Skips a sign or a keyword, and returns whether it was there.
    fn skip(&mut self, wanted: &str) -> Result<bool, String> {
        let is_there = matches!(self.token, Token::Word(it) | Token::Sign(it) if it.eq_ignore_ascii_case(wanted));
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    fn unexpected(&self, wanted: &str) -> String {
        match self.token {
            Token::End => format!("expected {wanted}, but the file ends"),
            Token::Word(found) | Token::Quoted(found) | Token::Sign(found) => {
                format!("expected {wanted}, found {found:?}")
            }
        }
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        if self.skip(sign)? { Ok(()) } else { Err(self.unexpected(sign)) }
    }

    fn name(&mut self) -> Result<&'a str, String> {
        let (Token::Word(name) | Token::Quoted(name)) = self.token else {
            return Err(self.unexpected("a name"));
        };
        self.advance()?;
        Ok(name)
    }

    fn graph(&mut self) -> Result<(), String> {
        self.advance()?;
        self.skip("strict")?;
        if self.skip("graph")? {
            return Err("an undirected graph has no dependencies; write digraph and ->".to_owned());
        }
        self.expect("digraph")?;
        self.block(Defaults::default(), 0)?;
        if self.token == Token::End { Ok(()) } else { Err(self.unexpected("the end of the file")) }
    }

    /// Reads an optional name and statements in braces, and returns their nodes.
    fn block(
        &mut self,
        mut defaults: Defaults<'a>,
        depth: usize,
    ) -> Result<BTreeSet<usize>, String> {
        if depth >= NESTING_MAX {
            return Err(format!("more than {NESTING_MAX} subgraphs inside each other"));
        }
        if self.token != Token::Sign("{") {
            self.name()?;
        }
        self.expect("{")?;
        let mut members = BTreeSet::new();
        while !self.skip("}")? {
            if self.skip("node")? {
                defaults.node = self.size()?.or(defaults.node);
            } else if self.skip("edge")? {
                defaults.edge = self.size()?.or(defaults.edge);
            } else if self.skip("graph")? {
                self.attributes()?;
            } else if !self.skip(";")? {
                members.extend(self.statement(defaults, depth)?.into_iter().flatten());
            }
        }
        Ok(members)
    }

    /// Reads a node, a subgraph or a chain of edges, and returns the nodes of each link of the chain.
    fn statement(
        &mut self,
        defaults: Defaults<'a>,
        depth: usize,
    ) -> Result<Vec<Vec<usize>>, String> {
        let mut chain: Vec<Vec<usize>> = Vec::new();
        while chain.is_empty() || self.skip("->")? {
            if self.skip("subgraph")? || self.token == Token::Sign("{") {
                chain.push(Vec::from_iter(self.block(defaults, depth + 1)?));
                continue;
            }
            let mut nodes = Vec::new();
            while nodes.is_empty() || self.skip(",")? {
                let name = self.name()?;
                if chain.is_empty() && self.skip("=")? {
                    // An attribute of the graph.
                    return self.name().map(|_| chain);
                }
                // Ports only concern the drawing.
                while self.skip(":")? {
                    self.name()?;
                }
                nodes.push(*self.positions.entry(name).or_insert_with(|| {
                    self.nodes.push((name, defaults.node));
                    self.nodes.len() - 1
                }));
            }
            chain.push(nodes);
        }
        let size = self.size()?;
        if let ([nodes], Some(_)) = (&chain[..], size) {
            nodes.iter().for_each(|&node| self.nodes[node].1 = size);
        }
        for pair in chain.windows(2) {
            if self.edges.len() + pair[0].len() * pair[1].len() > EDGES_MAX {
                return Err(format!("more than {EDGES_MAX} edges"));
            }
            for &from in &pair[0] {
                self.meter.advance(pair[1].len())?;
                self.edges.extend(pair[1].iter().map(|&to| (from, to, size.or(defaults.edge))));
            }
        }
        Ok(chain)
    }

    fn attributes(&mut self) -> Result<Vec<(&'a str, &'a str)>, String> {
        let mut attributes = Vec::new();
        while self.skip("[")? {
            while !self.skip("]")? {
                let key = self.name()?;
                self.expect("=")?;
                attributes.push((key, self.name()?));
                if !self.skip(",")? {
                    self.skip(";")?;
                }
            }
        }
        Ok(attributes)
    }

    /// Reads the attributes of a node or an edge, and returns its size.
    fn size(&mut self) -> Result<Option<&'a str>, String> {
        let mut size = None;
        for (key, value) in self.attributes()? {
            match key {
                "size" => size = Some(value),
                _ if DRAWING.contains(&key) => {}
                _ => self.notes.ignore(key),
            }
        }
        Ok(size)
    }

    fn into_steps(self) -> Result<Vec<Step>, String> {
        let step = |&(name, size): &(&str, Option<&str>)| {
            let operations = match size {
                Some(size) => number("size", size, SECONDS_MAX * UNIT_FLOPS),
                None if ["root", "end"].contains(&name) => Ok(0.0),
                None => Err("size, its floating-point operations, is missing".to_owned()),
            };
            let work_s =
                operations.map_err(|problem| format!("node {name}: {problem}"))? / UNIT_FLOPS;
            Ok(Step { id: name.to_owned(), class: class_of(name), work_s, ..Step::default() })
        };
        let mut steps = self.nodes.iter().map(step).collect::<Result<Vec<_>, String>>()?;
        let mut has_child = vec![false; steps.len()];
        let mut with_data = HashSet::default();
        for (from, to, size) in self.edges {
            let (parent, child) = (self.nodes[from].0, self.nodes[to].0);
            let place = format_args!("{parent} -> {child}");
            let bytes = match size {
                Some(size) if size.parse() != Ok(-1.0) => number("size", size, FILE_BYTES_MAX),
                Some(_) => Ok(0.0),
                None => {
                    self.notes.count("edges without a size carry no data", place);
                    Ok(0.0)
                }
            };
            let bytes = bytes.map_err(|problem| format!("edge {place}: {problem}"))?.ceil() as u64;
            has_child[from] = true;
            steps[to].parents.push(from);
            if bytes > 0 && !with_data.insert((from, to)) {
                self.notes
                    .count("of several edges between two nodes, the first carries the data", place);
            } else if bytes > 0 {
                let file = (format!("{from} {to}"), bytes);
                steps[from].outputs.push(file.clone());
                steps[to].inputs.push(file);
            }
        }
        // SimGrid adds edges to these nodes. Without work, they delay nothing.
        let [root, end] = ["root", "end"].map(|name| self.positions.get(name).copied());
        let [root, end] = [root, end].map(|node| node.filter(|&node| steps[node].work_s > 0.0));
        for (at, step) in steps.iter().enumerate() {
            if root.is_some_and(|root| root != at) && step.parents.is_empty() {
                self.notes.count(
                    "unlike in SimGrid, nodes without a parent do not wait for root",
                    &step.id,
                );
            }
            if end.is_some_and(|end| end != at) && !has_child[at] {
                self.notes.count(
                    "unlike in SimGrid, end does not wait for nodes without a child",
                    &step.id,
                );
            }
        }
        Ok(steps)
    }
}

/// Returns the position of the character that closes the text at the start of `rest`.
fn closing(rest: &str, open: char) -> Option<usize> {
    let (mut depth, mut is_escaped) = (1, false);
    let found = rest.char_indices().skip(1).find(|&(_, c)| {
        match (open, c) {
            ('"', '"') if !is_escaped => depth = 0,
            ('<', '<') => depth += 1,
            ('<', '>') => depth -= 1,
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
        depth == 0
    });
    found.map(|(at, _)| at)
}
