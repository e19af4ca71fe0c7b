//! Replays: scenarios that execute a recorded build on other machines.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use mesh_protocol::sched::placement::PlacementName;
use mesh_protocol::typed::units;

use crate::config::{ConfigError, Document};
use crate::plural::counted;
use crate::workload::{RecordedBuild, RecordedMesh, Trace};

/// Recorded build on the machines that executed it, and on more like them.
#[derive(Clone, Copy, Debug)]
pub struct Replay<'a> {
    /// Number of additional machines.
    pub hosts: u64,
    /// Bandwidth of each machine's link in each direction, with its unit: `100 Mbit/s`.
    pub bandwidth: &'a str,
    /// Latency of each machine's link, and of leases and receipts: `5 ms`.
    pub latency: &'a str,
    /// Name of the policy.
    pub policy: &'a str,
}

/// Properties of the network that a replay takes from a recording of several machines, if it shows them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Measured {
    /// True for the bandwidths of the recording machine's link.
    pub bandwidth: bool,
    /// True for the latency.
    pub latency: bool,
}

impl Replay<'_> {
    /// Returns the scenario, and the recording.
    ///
    /// The scenario has the machines of the recording, and the additional ones. The machine that
    /// recorded the build has every source; the others start with empty caches. All have the same
    /// sandbox start time. Additional machines have the cores and the speed of the first
    /// machine that executed runs.
    pub fn measured(
        &self,
        path: &Path,
        measured: Measured,
    ) -> Result<(Document, Trace), ConfigError> {
        let wrong = |problem: String| ConfigError::file(path.display(), problem);
        let trace = Trace::open(path).map_err(wrong)?;
        let file = path.to_str().ok_or_else(|| wrong("the path is not valid UTF-8".to_owned()))?;
        let mesh = trace.mesh();
        let mesh = RecordedMesh {
            latency_s: mesh.latency_s.filter(|_| measured.latency),
            upload: mesh.upload.filter(|_| measured.bandwidth),
            download: mesh.download.filter(|_| measured.bandwidth),
            ..mesh.clone()
        };
        let text = self.text(file, &trace, &mesh);
        Ok((Document::parse(&text, "the replay", Path::new(""))?, trace))
    }

    fn text(&self, file: &str, trace: &Trace, mesh: &RecordedMesh) -> String {
        let RecordedBuild { slots, start_s, .. } = trace.recorded();
        let [file, bandwidth, latency, policy] =
            [file, self.bandwidth, self.latency, self.policy].map(quoted);
        let or_given = |measured: Option<f64>, given: &str| {
            measured.map_or(given.to_owned(), |it| format!("{it:?}"))
        };
        let control = or_given(mesh.latency_s, &latency);
        let mut own_link =
            format!("bandwidth = {}, latency = {control}", or_given(mesh.download, &bandwidth));
        if mesh.upload.or(mesh.download).is_some() {
            own_link += &format!(", upload = {}", or_given(mesh.upload, &bandwidth));
        }
        // What was measured covers the whole path, so the other end must add nothing to it.
        let fastest = mesh.upload.into_iter().chain(mesh.download).reduce(f64::max);
        let fastest = fastest
            .filter(|it| units::bytes_per_second(self.bandwidth).is_ok_and(|given| given < *it));
        let other_link = format!(
            "bandwidth = {}, latency = {}",
            or_given(fastest, &bandwidth),
            or_given(mesh.latency_s.map(|_| 0.0), &latency)
        );
        let group = |name: &str, count: u64, (cores, speed): (u32, f64), link: &str| {
            format!(
                "\n[[platform.hosts]]\nname = \"{name}\"\ncount = {count}\ncores = {cores}\nspeed = {speed:?}\n\
                 start = {start_s:?}\naccess = {{ {link} }}\n"
            )
        };
        let is_protocol = !mesh.members.is_empty() && self.policy.parse::<PlacementName>().is_ok();
        let mut text = format!(
            "title = \"A recorded build on {}\"\nfidelity = \"{}\"\nseeds = 1\n",
            counted(self.hosts + 1 + mesh.members.len() as u64, "machine"),
            if is_protocol { "protocol" } else { "flow" }
        );
        if is_protocol && trace.has_history {
            text += "history = 1\n";
        }
        text += &format!("\n[platform]\ncontrol = {control}\n");
        if mesh.members.iter().any(|member| !member.outages.is_empty()) {
            text += "detection = 0 # a recording has the times at which outages were detected\n";
        }
        text += &group("here", 1, (slots, 1.0), &own_link);
        let first_member = mesh.members.first().filter(|_| !mesh.runs_here);
        if first_member.is_some() {
            text += "memory = 1 # this machine executed no runs\n";
        }
        if self.hosts > 0 {
            text += &group(
                "others",
                self.hosts,
                first_member.map_or((slots, 1.0), |member| (member.cores, member.speed)),
                &other_link,
            );
        }
        let mut kinds: BTreeMap<(Reverse<u32>, u64, String), u64> = BTreeMap::new();
        for member in &mesh.members {
            let kind = (Reverse(member.cores), member.speed.to_bits(), churn(&member.outages));
            *kinds.entry(kind).or_default() += 1;
        }
        for (number, ((Reverse(cores), speed, churn), count)) in (1..).zip(kinds) {
            let machine = (cores, f64::from_bits(speed));
            text += &(group(&format!("recorded-{number}"), count, machine, &other_link) + &churn);
        }
        text + &format!(
            "\n[workload]\nkind = \"trace\"\nfile = {file}\n\n[policy]\nname = {policy}\nestimates = \"blind\"\nahead = 1\n"
        )
    }
}

/// Formats the line of a group with these outages; none if there are none.
fn churn(outages: &[(f64, Option<f64>)]) -> String {
    let outage = |(gone, back): &(f64, Option<f64>)| match back {
        Some(back) => format!("{{ gone = {gone:?}, back = {back:?} }}"),
        None => format!("{{ gone = {gone:?} }}"),
    };
    match outages {
        [] => String::new(),
        _ => format!(
            "churn = {{ outages = [{}] }}\n",
            Vec::from_iter(outages.iter().map(outage)).join(", ")
        ),
    }
}

/// Formats a TOML string.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => quoted += &format!("\\U{:08X}", u32::from(c)),
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::Scenario;

    fn steps() -> std::path::PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/traces/steps.json")
    }

    const ALONE: Replay<'_> =
        Replay { hosts: 0, bandwidth: "1 Gbit/s", latency: "1 ms", policy: "critical-path" };

    fn scenario_of(replay: Replay<'_>) -> (Document, Trace) {
        replay.measured(&steps(), Measured { bandwidth: false, latency: false }).unwrap()
    }

    fn makespan(replay: Replay<'_>, settings: &[&str]) -> f64 {
        let (mut document, _) = scenario_of(replay);
        settings.iter().for_each(|setting| document.set(setting).unwrap());
        Scenario::read(&document).unwrap().run(1).unwrap().summary.makespan_s
    }

    /// Compares a replay on the same machine with the recording. That machine executed its runs in
    /// the order of the makefile.
    #[test]
    fn a_replay_on_the_same_machine_takes_the_recorded_time() {
        let recorded = scenario_of(ALONE).1.recorded();
        let replayed = makespan(Replay { policy: "fifo", ..ALONE }, &[]);
        let ratio = replayed / recorded.makespan_s;
        assert!((0.98..1.02).contains(&ratio), "{replayed} s, recorded {} s", recorded.makespan_s);
    }

    #[test]
    fn more_machines_shorten_a_build_unless_the_network_is_slow() {
        let helped = Replay { hosts: 3, ..ALONE };
        let slow = Replay { bandwidth: "20 Mbit/s", ..helped };
        let (alone, helped, slow) =
            (makespan(ALONE, &[]), makespan(helped, &[]), makespan(slow, &[]));
        assert!(helped < 0.8 * alone, "{helped} {alone}");
        // The transfer of the compiler (45 MB) takes 18 s; a better policy would not use the other
        // machines.
        assert!(slow > 18.0, "{slow}");
    }

    #[test]
    fn special_characters_in_paths_and_settings_are_escaped() {
        let text = ALONE.text(
            "a\"b\\c\n\u{7f}.json",
            &Trace::open(&steps()).unwrap(),
            &RecordedMesh::default(),
        );
        let document = Document::parse(&text, "a", Path::new("")).unwrap();
        let workload = document.root().section("workload").unwrap().unwrap();
        assert_eq!(workload.text("file").unwrap(), Some("a\"b\\c\n\u{7f}.json"));
        let wrong = scenario_of(Replay { bandwidth: "much", ..ALONE }).0;
        let error = Scenario::read(&wrong).unwrap_err().to_string();
        assert!(error.contains("access.bandwidth: \"much\""), "{error}");
    }
}
