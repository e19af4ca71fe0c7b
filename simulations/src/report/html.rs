//! HTML page for metrics and plots.

use super::Figure;
use super::svg::escape;
use crate::config::Document;

/// HTML page under construction.
pub(super) struct Page(String);

/// The content security policy prevents the page from loading or executing anything, whatever a
/// scenario's title contains.
const HEAD: &str = "<meta charset=\"utf-8\">\n\
<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
<meta name=\"viewport\" content=\"width=device-width\">\n\
<style>\n\
body { font: 15px/1.5 sans-serif; color: #222; background: #fff; max-width: 65em; margin: 2em auto; padding: 0 1em }\n\
h1 { font-size: 1.5em } h2 { font-size: 1.15em; margin-top: 2em }\n\
table { border-collapse: collapse } td, th { padding: 0.1em 1em 0.1em 0; text-align: right }\n\
td:first-child, th:first-child { text-align: left } tr { border-bottom: 1px solid #e4e4e4 }\n\
pre { background: #f6f6f6; padding: 1em; overflow: auto } svg { max-width: 100%; height: auto }\n\
.note, figcaption { color: #555 } .answer { font-size: 1.2em } figcaption::first-letter { text-transform: uppercase }\n\
figure { display: inline-block; vertical-align: top; margin: 1em 1em 0 0 } figcaption { max-width: 30em }\n\
</style>\n";

impl Page {
    /// Begins a page with its main result.
    pub(super) fn new(title: &str, answer: &str) -> Self {
        let (title, answer) = (escape(title), escape(answer));
        Self(format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<title>{title}</title>\n{HEAD}</head>\n\
             <body>\n<h1>{title}</h1>\n<p class=\"answer\">{answer}</p>\n"
        ))
    }

    pub(super) fn heading(&mut self, text: &str) {
        self.0 += &format!("<h2>{}</h2>\n", escape(text));
    }

    pub(super) fn note(&mut self, text: &str) {
        self.0 += &format!("<p class=\"note\">{}</p>\n", escape(text));
    }

    /// Adds a figure, whose picture has escaped its texts itself.
    pub(super) fn figure(&mut self, Figure { title, caption, svg, .. }: &Figure) {
        let caption = escape(caption);
        self.0 += &format!(
            "<figure>{svg}<figcaption><strong>{title}.</strong> {caption}</figcaption></figure>\n"
        );
    }

    pub(super) fn table(&mut self, head: &[&str], rows: &[Vec<String>]) {
        let row = |cells: &mut dyn Iterator<Item = &str>, tag: &str| {
            let cells: String =
                cells.map(|cell| format!("<{tag}>{}</{tag}>", escape(cell))).collect();
            format!("<tr>{cells}</tr>\n")
        };
        self.0 += "<table>\n";
        self.0 += &row(&mut head.iter().copied(), "th");
        for cells in rows {
            self.0 += &row(&mut cells.iter().map(String::as_str), "td");
        }
        self.0 += "</table>\n";
    }

    /// Adds the scenario as it was written, and its overrides.
    pub(super) fn scenario(&mut self, about: &str, document: &Document) {
        self.heading("Scenario");
        self.note(about);
        for setting in document.settings() {
            self.0 += &format!("<p><code>--set {}</code></p>\n", escape(setting));
        }
        self.0 += &format!("<pre>{}</pre>\n", escape(document.text()));
    }

    pub(super) fn finish(self) -> String {
        self.0 + "</body>\n</html>\n"
    }
}
