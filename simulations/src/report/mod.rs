//! Reports for people: an answer in sentences, figures, an HTML page with both, and a trace for Perfetto.
//!
//! Figures of a run and its trace show the last execution of each task under the first seed. Wasted
//! work appears only in the metrics. Reports are limited in size and say what they omit.

mod answer;
mod axis;
mod gantt;
mod html;
mod lanes;
mod run;
mod svg;
mod sweep;
mod trace;
mod units;

pub use answer::answer;
pub use run::RunReport;
pub use sweep::SweepReport;
pub use trace::write_trace;

/// Figure of a report.
#[derive(Debug)]
pub struct Figure {
    /// Name of its file, without the extension.
    pub name: &'static str,
    /// Title. The picture has none, because papers put it into the caption.
    pub title: &'static str,
    /// Sentences about what it shows, and what it omits.
    pub caption: String,
    /// Picture, as a complete SVG file.
    pub svg: String,
}
