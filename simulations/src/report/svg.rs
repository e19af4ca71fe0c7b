//! Plots as self-contained SVG, without scripts, fonts or other files.

use std::fmt::Write as _;

use super::axis::Axis;

/// Colours of Okabe and Ito, which are distinct for people with any colour vision.
pub(super) const COLOURS: [&str; 8] =
    ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#999999", "#f0e442"];
/// Dash pattern of the curve of each colour, for print in grey.
const DASHES: [&str; COLOURS.len()] =
    ["none", "7 3", "2 3", "8 3 2 3", "12 4", "4 4", "1 5", "10 3 2 3 2 3"];

/// Width of a figure for one column of a paper, in pixels. Its text has 7 points in a column of 8.5 cm.
pub(super) const COLUMN: f64 = 460.0;
/// Width of a figure for two columns.
pub(super) const PAGE: f64 = 920.0;

const FONT: f64 = 13.0;
/// Generous width of a character.
const CHARACTER: f64 = 0.58 * FONT;
/// Height of a line of text.
const LINE: f64 = 19.0;
const TOP: f64 = 10.0;
const RIGHT: f64 = 22.0;
/// Width of a symbol in the legend, with the space after it.
const SYMBOL: f64 = 30.0;
/// Maximum length of a label of a tick or in the legend, in characters.
const LABEL_CHARS: usize = 48;

/// Escapes text for HTML and SVG.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\n' | '\t' => escaped.push(c),
            // XML forbids these.
            c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Returns a label, escaped and shortened in its middle, with its width.
fn label(text: &str) -> (String, f64) {
    let chars = Vec::from_iter(text.chars());
    let half = LABEL_CHARS / 2;
    let text = match chars.len() > LABEL_CHARS {
        true => {
            chars[..half].iter().chain(&['…']).chain(&chars[chars.len() + 1 - half..]).collect()
        }
        false => text.to_owned(),
    };
    (escape(&text), chars.len().min(LABEL_CHARS) as f64 * CHARACTER)
}

/// Mark that an entry of the legend explains.
#[derive(Clone, Copy, Debug)]
pub(super) enum Symbol {
    /// Boxes of this colour.
    Box(&'static str),
    /// Bands of this colour.
    Band(&'static str),
    /// Curve with this number.
    Curve(usize),
}

/// Plot under construction.
pub(super) struct Plot {
    x: Axis,
    y: Axis,
    /// Left edge, width and height of the drawing area.
    left: f64,
    inner_width: f64,
    height: f64,
    body: String,
    legend: Vec<(String, Symbol)>,
}

impl Plot {
    /// Creates a plot of this width, whose drawing area has this height, in pixels.
    pub(super) fn new(x: Axis, y: Axis, (width, height): (f64, f64)) -> Self {
        let labels = y.ticks().iter().map(|(_, text)| label(text).1).fold(0.0, f64::max);
        let left = (labels + 10.0 + if y.title().is_empty() { 0.0 } else { LINE + 4.0 }).round();
        let inner_width = (width - left - RIGHT).max(COLUMN / 2.0);
        Self { x, y, left, inner_width, height, body: String::new(), legend: Vec::new() }
    }

    fn px(&self, x: f64) -> f64 {
        self.left + self.x.at(x) * self.inner_width
    }

    fn py(&self, y: f64) -> f64 {
        TOP + (1.0 - self.y.at(y)) * self.height
    }

    /// Adds an entry to the legend.
    pub(super) fn legend(&mut self, name: &str, symbol: Symbol) {
        self.legend.push((name.to_owned(), symbol));
    }

    fn path(&self, points: impl Iterator<Item = (f64, f64)>) -> String {
        Vec::from_iter(points.map(|(x, y)| format!("{:.1},{:.1}", self.px(x), self.py(y))))
            .join(" ")
    }

    /// Draws curve `n` through points.
    pub(super) fn line(&mut self, points: impl Iterator<Item = (f64, f64)>, n: usize) {
        let _ = writeln!(self.body, "<polyline points=\"{}\" {}/>", self.path(points), stroke(n));
    }

    /// Fills the area below points.
    pub(super) fn area(&mut self, points: &[(f64, f64)], colour: &str) {
        let (Some(first), Some(last)) = (points.first(), points.last()) else { return };
        let outline = [(first.0, 0.0)].into_iter().chain(points.iter().copied());
        let path = self.path(outline.chain([(last.0, 0.0)]));
        let _ = writeln!(
            self.body,
            "<polygon points=\"{path}\" fill=\"{colour}\" fill-opacity=\"0.35\" stroke=\"{colour}\"/>"
        );
    }

    /// Draws a point. `tooltip` appears when the pointer is over it.
    pub(super) fn point(&mut self, (x, y): (f64, f64), colour: &str, tooltip: &str) {
        let _ = writeln!(
            self.body,
            "<circle cx=\"{:.1}\" cy=\"{:.1}\" r=\"3\" fill=\"{colour}\"><title>{}</title></circle>",
            self.px(x),
            self.py(y),
            escape(tooltip)
        );
    }

    /// Draws an error bar between two points that lie beside or above each other.
    pub(super) fn error_bar(&mut self, from: (f64, f64), to: (f64, f64), colour: &str) {
        let cap = if from.0 == to.0 { "m-4,0h8m-4,0" } else { "m0,-3v6m0,-3" };
        let [from, to] = [from, to].map(|point| self.path([point].into_iter()));
        let _ = writeln!(
            self.body,
            "<path d=\"M{from}{cap}L{to}{cap}\" stroke=\"{colour}\" fill=\"none\"/>"
        );
    }

    /// Returns left, top, width and height of a box. Small boxes stay visible as thin lines.
    fn frame(&self, (left, right): (f64, f64), (low, high): (f64, f64)) -> [f64; 4] {
        let (left, top) = (self.px(left), self.py(high));
        [left, top, (self.px(right) - left).max(0.4), (self.py(low) - top).max(0.4)]
    }

    /// Draws a box over a range of each axis. A wide box ends early, to stand apart from the next one.
    pub(super) fn bar(&mut self, x: (f64, f64), y: (f64, f64), colour: &str, tooltip: &str) {
        let [x, y, width, height] = self.frame(x, y);
        let _ = writeln!(
            self.body,
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{height:.1}\" \
             fill=\"{colour}\"><title>{}</title></rect>",
            if width > 2.5 { width - 0.6 } else { width },
            escape(tooltip)
        );
    }

    /// Draws ranges of x, sorted by their starts, as one band. Ranges that touch on the screen are
    /// joined, so that the size of the file does not grow with their number.
    pub(super) fn band(&mut self, ranges: &[(f64, f64)], y: (f64, f64), colour: &str) {
        let mut joined: Vec<(f64, f64)> = Vec::new();
        for &(from, to) in ranges {
            match joined.last_mut() {
                Some((_, end)) if self.px(from) <= self.px(*end) + 1.0 => *end = end.max(to),
                _ => joined.push((from, to)),
            }
        }
        let boxes = joined.into_iter().map(|x| {
            let [x, y, width, height] = self.frame(x, y);
            format!("M{x:.1},{y:.1}h{width:.1}v{height:.1}H{x:.1}z")
        });
        let path: String = boxes.collect();
        if !path.is_empty() {
            let _ = writeln!(self.body, "<path d=\"{path}\" fill=\"{colour}\"/>");
        }
    }

    /// Returns the SVG element, which is also a complete file.
    pub(super) fn finish(self) -> String {
        let (left, right, bottom) = (self.left, self.left + self.inner_width, TOP + self.height);
        let (legend, height) = self.legend_below(bottom + 2.0 * LINE + 12.0);
        let (width, height) = (right + RIGHT, height.ceil());
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             viewBox=\"0 0 {width} {height}\" font-family=\"Helvetica, Arial, sans-serif\" \
             font-size=\"{FONT}\" fill=\"#222\">\n<path d=\"M0,0H{width}V{height}H0z\" fill=\"#fff\"/>\n\
             {}{}<path d=\"M{left},{TOP}V{bottom:.1}H{right}\" stroke=\"#222\" fill=\"none\"/>\
             <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}</text>\
             <text transform=\"translate(15 {:.1}) rotate(-90)\" text-anchor=\"middle\">{}</text>\n\
             {legend}</svg>\n",
            self.grid(),
            self.body,
            f64::midpoint(left, right),
            bottom + 2.0 * LINE,
            escape(&self.x.title()),
            TOP + self.height / 2.0,
            escape(&self.y.title())
        )
    }

    /// Returns the labels of the ticks, and their lines.
    fn grid(&self) -> String {
        let (left, bottom) = (self.left, TOP + self.height);
        let mut svg = String::new();
        for (value, name) in self.x.ticks() {
            let x = self.px(value);
            let _ = writeln!(
                svg,
                "<path d=\"M{x:.1},{TOP}V{bottom:.1}\" stroke=\"#e4e4e4\"/><text x=\"{x:.1}\" \
                 y=\"{:.1}\" text-anchor=\"middle\">{}</text>",
                bottom + LINE - 2.0,
                label(&name).0
            );
        }
        let grid = if self.y.has_words() { "none" } else { "#e4e4e4" };
        for (value, name) in self.y.ticks().into_iter().filter(|(_, name)| !name.is_empty()) {
            let y = self.py(value);
            let _ = writeln!(
                svg,
                "<path d=\"M{left},{y:.1}h{}\" stroke=\"{grid}\"/><text x=\"{:.1}\" \
                 y=\"{:.1}\" text-anchor=\"end\">{}</text>",
                self.inner_width,
                left - 6.0,
                y + 4.5,
                label(&name).0
            );
        }
        svg
    }

    /// Returns the legend, in as many lines as it needs, and its lower edge.
    fn legend_below(&self, top: f64) -> (String, f64) {
        let (mut svg, mut x, mut y) = (String::new(), f64::INFINITY, top - LINE);
        for (name, symbol) in &self.legend {
            let (name, width) = label(name);
            if x + SYMBOL + width > self.left + self.inner_width + RIGHT {
                (x, y) = (self.left.min(60.0), y + LINE);
            }
            let _ = match *symbol {
                Symbol::Box(colour) => write!(
                    svg,
                    "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"24\" height=\"11\" fill=\"{colour}\"/>"
                ),
                Symbol::Band(colour) => {
                    write!(svg, "<path d=\"M{x:.1},{y:.1}m0,2h24v7h-24z\" fill=\"{colour}\"/>")
                }
                Symbol::Curve(n) => {
                    write!(svg, "<path d=\"M{x:.1},{y:.1}m0,6h24\" {}/>", stroke(n))
                }
            };
            let _ =
                writeln!(svg, "<text x=\"{:.1}\" y=\"{:.1}\">{name}</text>", x + SYMBOL, y + 10.0);
            x += SYMBOL + width + 18.0;
        }
        (svg, y + LINE)
    }
}

/// Returns the attributes of curve `n`.
fn stroke(n: usize) -> String {
    let (colour, dashes) = (COLOURS[n], DASHES[n]);
    format!("fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.8\" stroke-dasharray=\"{dashes}\"")
}

#[cfg(test)]
mod tests {
    use super::super::units::Quantity;
    use super::*;

    fn plot(x: &str, y: &str) -> Plot {
        let x = Axis::from_zero((x, Quantity::Plain), [1.0].into_iter());
        Plot::new(x, Axis::of_words("y", vec![y.to_owned()]), (COLUMN, 100.0))
    }

    #[test]
    fn markup_in_texts_is_escaped() {
        let mut plot = plot("</text><script>", "\"onload='x'");
        plot.legend("<b>&", Symbol::Curve(0));
        plot.bar((0.0, 1.0), (0.0, 0.4), COLOURS[0], "</title>\u{1b}[31m");
        plot.point((0.0, 0.0), COLOURS[0], "<i>");
        let svg = plot.finish();
        for bad in ["<script", "\"onload", "<b>", "</title>\u{1b}", "<i>", "\u{1b}"] {
            assert!(!svg.contains(bad), "{bad:?} in {svg}");
        }
        assert!(svg.contains("&lt;/text&gt;&lt;script&gt;"), "{svg}");
    }

    #[test]
    fn a_band_joins_ranges_that_touch() {
        let mut plot = plot("x", "y");
        let many = (0..40_000).map(|n| (f64::from(n) * 1e-5, f64::from(n) * 1e-5 + 1e-6));
        plot.band(&Vec::from_iter(many.chain([(0.8, 0.9)])), (0.0, 0.4), "#000");
        assert_eq!(plot.body.matches('z').count(), 2, "{}", plot.body);
    }
}
