//! XML documents as trees whose elements remember their lines.

use std::fmt::Display;

use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

use super::Notes;
use crate::limits::{NESTING_MAX, XML_ELEMENTS_MAX};

/// Element. Names have no namespace prefix.
#[derive(Debug)]
pub(crate) struct Element {
    pub(crate) name: String,
    pub(crate) children: Vec<Element>,
    /// Text between the tags, without references to entities.
    pub(crate) text: String,
    attributes: Vec<(String, String)>,
    line: usize,
}

impl Element {
    /// Parses a document and returns its root. Never loads a DTD.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut reader = Reader::from_str(text);
        let mut open: Vec<Self> = Vec::new();
        let mut root = None;
        let (mut line, mut counted, mut elements) = (1, 0, 0);
        loop {
            let position = (reader.buffer_position() as usize).min(text.len());
            line +=
                text.as_bytes()[counted..position].iter().filter(|&&byte| byte == b'\n').count();
            counted = position;
            let invalid = |error: &dyn Display| format!("line {line}: invalid XML: {error}");
            let (started, ends) = match reader.read_event().map_err(|error| invalid(&error))? {
                Event::Start(tag) => (Some(tag), false),
                Event::Empty(tag) => (Some(tag), true),
                Event::End(_) => (None, true),
                Event::Text(words) => {
                    if let Some(element) = open.last_mut() {
                        element.text.push_str(String::from_utf8_lossy(&words).trim());
                    }
                    continue;
                }
                Event::Eof => {
                    return match open.last() {
                        Some(element) => Err(element.error("the file ends before the end tag")),
                        None => root.ok_or_else(|| invalid(&"no element")),
                    };
                }
                _ => continue,
            };
            if let Some(tag) = started {
                elements += 1;
                if root.is_some() {
                    return Err(invalid(&"a second root element"));
                }
                if open.len() >= NESTING_MAX || elements > XML_ELEMENTS_MAX {
                    return Err(format!(
                        "line {line}: more than {XML_ELEMENTS_MAX} elements, or more than \
                         {NESTING_MAX} inside each other"
                    ));
                }
                open.push(Self::new(&tag, line).map_err(|error| invalid(&error))?);
            }
            if ends && let Some(element) = open.pop() {
                match open.last_mut() {
                    Some(parent) => parent.children.push(element),
                    None => root = Some(element),
                }
            }
        }
    }

    fn new(tag: &BytesStart<'_>, line: usize) -> Result<Self, quick_xml::Error> {
        let owned = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut attributes = Vec::new();
        for attribute in tag.attributes() {
            let attribute = attribute?;
            let value = quick_xml::escape::unescape(&owned(&attribute.value))?.into_owned();
            attributes.push((owned(attribute.key.as_ref()), value));
        }
        let name = owned(tag.local_name().as_ref());
        Ok(Self { name, children: Vec::new(), text: String::new(), attributes, line })
    }

    /// Returns an attribute, unless it is missing or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns an attribute that must exist.
    pub(crate) fn need(&self, name: &str) -> Result<&str, String> {
        self.get(name).ok_or_else(|| self.error(format_args!("{name} is missing")))
    }

    /// Records all attributes other than the `known` ones as not modelled.
    pub(crate) fn ignore_others(&self, known: &[&str], notes: &mut Notes) {
        for (key, _) in self.attributes.iter().filter(|(key, _)| !known.contains(&key.as_str())) {
            notes.ignore(&format!("{key} of <{}>", self.name));
        }
    }

    /// Returns a message about this element.
    pub(crate) fn error(&self, problem: impl Display) -> String {
        format!("line {}: <{}>: {problem}", self.line, self.name)
    }
}
