//! DAX, the XML format of Pegasus, versions 2 and 3, with run times and sizes.

use std::collections::BTreeMap;

use super::{FILE_BYTES_MAX, Step, class_of, whole_cores};
use crate::input::xml::Element;
use crate::input::{Meter, Notes, SECONDS_MAX, ensure_room, ensure_short, number};

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Vec<Step>, String> {
    let root = Element::parse(text)?;
    let mut steps = Vec::new();
    let mut sizes = BTreeMap::new();
    let mut dependencies = Vec::new();
    let mut meter = Meter::default();
    for element in &root.children {
        meter.advance(element.size())?;
        match element.name() {
            "job" => steps.push(job(element, &mut sizes, &mut meter, notes)?),
            "child" => dependencies.push(element),
            "dax" | "dag" => {
                return Err(element.error("workflows inside workflows are not supported"));
            }
            other => notes.ignore(&format!("<{other}>")),
        }
    }
    let parents: usize = dependencies.iter().map(|child| child.children.len()).sum();
    ensure_room((100 * steps.len() + 32 * parents + text.len()) as u64)?;
    let positions: BTreeMap<String, usize> =
        steps.iter().enumerate().map(|(at, step)| (step.id.clone(), at)).collect();
    for child in dependencies {
        let id = child.need("ref")?;
        let at =
            positions.get(id).ok_or_else(|| child.error(format_args!("no job has the id {id}")))?;
        for parent in &child.children {
            let name = parent.need("ref")?;
            let unknown = || format!("task {id:?} has the unknown parent {name:?}");
            steps[*at].parents.push(*positions.get(name).ok_or_else(unknown)?);
        }
    }
    Ok(steps)
}

/// Reads a job. `sizes` has the size with which each file was first named.
fn job<'a>(
    job: &'a Element,
    sizes: &mut BTreeMap<&'a str, u64>,
    meter: &mut Meter,
    notes: &mut Notes,
) -> Result<Step, String> {
    job.ignore_others(&["id", "name", "namespace", "version", "level", "runtime", "cores"], notes);
    let id = job.need("id")?;
    let class = job.get("name").map_or_else(|| class_of(id), str::to_owned);
    let mut step = Step { id: id.to_owned(), class, ..Step::default() };
    let (mut runtime, mut cores) = (job.get("runtime"), job.get("cores"));
    for element in &job.children {
        meter.advance(element.size())?;
        ensure_short("its text", element.text.len()).map_err(|long| element.error(long))?;
        match (element.name(), element.get("key")) {
            ("uses", _) => uses(element, &mut step, sizes, notes)?,
            ("profile", Some("runtime")) => runtime = runtime.or(Some(&element.text)),
            ("profile", Some("cores")) => cores = cores.or(Some(&element.text)),
            ("profile", Some(key)) => notes.ignore(&format!("profile {key}")),
            (other, _) => notes.ignore(&format!("<{other}>")),
        }
    }
    let wrong = |problem| job.error(problem);
    let runtime = runtime.ok_or_else(|| job.error("runtime is missing"))?;
    step.work_s = number("runtime", runtime, SECONDS_MAX).map_err(wrong)?;
    let cores = cores.map(|text| whole_cores(number("cores", text, f64::MAX)?));
    step.cores = cores.transpose().map_err(wrong)?;
    Ok(step)
}

fn uses<'a>(
    element: &'a Element,
    step: &mut Step,
    sizes: &mut BTreeMap<&'a str, u64>,
    notes: &mut Notes,
) -> Result<(), String> {
    element.ignore_others(&["file", "name", "link", "size", "type"], notes);
    let name = element.get("name").map_or_else(|| element.need("file"), Ok)?;
    let bytes = match (element.get("size"), sizes.get(name)) {
        (None, Some(&known)) => known,
        _ => number("size", element.need("size")?, FILE_BYTES_MAX).map_err(|e| element.error(e))?
            as u64,
    };
    let first = *sizes.entry(name).or_insert(bytes);
    if first != bytes {
        notes.count("a file with several sizes has the first one", name);
    }
    let file = || (name.to_owned(), first);
    match element.need("link")? {
        "input" => step.inputs.push(file()),
        "output" => step.outputs.push(file()),
        "inout" => {
            step.inputs.push(file());
            step.outputs.push(file());
        }
        other @ ("none" | "checkpoint") => notes.ignore(&format!("files with link=\"{other}\"")),
        other => {
            return Err(element.error(format_args!(
                "link=\"{other}\" is not supported, only input, output, inout"
            )));
        }
    }
    Ok(())
}
