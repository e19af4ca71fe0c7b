//! DAX, the XML format of Pegasus, versions 2 and 3, with run times and sizes.

use std::collections::BTreeMap;

use super::{FILE_BYTES_MAX, Step, class_of, whole_cores};
use crate::input::xml::Element;
use crate::input::{Notes, SECONDS_MAX, number};

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Vec<Step>, String> {
    let root = Element::parse(text)?;
    let mut steps = Vec::new();
    let mut sizes = BTreeMap::new();
    let mut dependencies = Vec::new();
    for element in &root.children {
        match element.name.as_str() {
            "job" => steps.push(job(element, &mut sizes, notes)?),
            "child" => dependencies.push(element),
            "dax" | "dag" => {
                return Err(element.error("workflows inside workflows are not supported"));
            }
            other => notes.ignore(&format!("<{other}>")),
        }
    }
    let positions: BTreeMap<String, usize> =
        steps.iter().enumerate().map(|(at, step)| (step.id.clone(), at)).collect();
    for child in dependencies {
        let id = child.need("ref")?;
        let at =
            positions.get(id).ok_or_else(|| child.error(format_args!("no job has the id {id}")))?;
        for parent in &child.children {
            steps[*at].parents.push(parent.need("ref")?.to_owned());
        }
    }
    Ok(steps)
}

/// Reads a job. `sizes` has the size with which each file was first named.
fn job<'a>(
    job: &'a Element,
    sizes: &mut BTreeMap<&'a str, u64>,
    notes: &mut Notes,
) -> Result<Step, String> {
    job.ignore_others(&["id", "name", "namespace", "version", "level", "runtime", "cores"], notes);
    let id = job.need("id")?;
    let class = job.get("name").map_or_else(|| class_of(id), str::to_owned);
    let mut step = Step { id: id.to_owned(), class, ..Step::default() };
    let (mut runtime, mut cores) = (job.get("runtime"), job.get("cores"));
    for element in &job.children {
        match (element.name.as_str(), element.get("key")) {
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
    match element.need("link")? {
        "input" => step.inputs.push((name.to_owned(), first)),
        "output" => step.outputs.push((name.to_owned(), first)),
        other => {
            return Err(element
                .error(format_args!("link=\"{other}\" is not supported, only input, output")));
        }
    }
    Ok(())
}
