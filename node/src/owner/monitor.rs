//! Measures the owner's use of this machine: load, memory, battery, terminals and the desktop.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use mesh_protocol::sched::sharing::{Activity, MachineLoad};
use mesh_protocol::time::Span;
use mesh_sandbox::proc::{self, CoreTicks, MemoryInfo, Stat};

use super::desktop::Desktop;

/// Time over which load and stalls are averaged, so that a brief burst does not count.
const WINDOW: Duration = Duration::from_secs(2);

/// Share of the time in which a process waits for memory from which the machine lacks it, in thousandths.
const STALLED_PERMILLE: u64 = 200;

/// Share of available memory below which the machine lacks it, in thousandths.
const AVAILABLE_PERMILLE: u64 = 50;

/// Share of available memory from which stalls are no shortage of the machine, in thousandths. They then belong to a
/// control group at its own limit, such as that of a guest.
const PLENTY_PERMILLE: u64 = 333;

/// Processor time of processes with normal priority, in clock ticks. Guests run at lower priority
/// (`nice`), and so do not count. Time in the kernel is left out, because it is counted together with that of thunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Ticks(u64);

/// Counters of the kernel at one time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    all: Ticks,
    /// The node's part of them, which it spends on the transfers of guests.
    own: Ticks,
    stalled: Span,
}

/// Measures the load of the machine.
#[derive(Debug)]
pub struct Monitor {
    /// Samples of the last [`WINDOW`], and one before.
    samples: VecDeque<Sample>,
    terminals: Terminals,
    desktop: Desktop,
}

impl Monitor {
    /// Returns a monitor without measurements.
    pub fn new() -> Self {
        Self {
            samples: VecDeque::new(),
            terminals: Terminals::read(Path::new("/dev")),
            desktop: Desktop::follow(),
        }
    }

    /// Asks the desktop more often, or less.
    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.desktop.set_urgent(is_urgent);
    }

    /// Returns the recent load; `None` for the first measurement, and if `/proc/stat` cannot be read.
    pub fn look(&mut self) -> Option<MachineLoad> {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let now = Sample {
            at: Instant::now(),
            all: Ticks(CoreTicks::read().iter().find(|it| it.core.is_none())?.user),
            own: Ticks(Stat::of("self").map_or(0, |it| it.user_ticks)),
            stalled: stalled(&read("/proc/pressure/memory")).unwrap_or_default(),
        };
        while self.samples.get(1).is_some_and(|second| now.at - second.at >= WINDOW) {
            self.samples.pop_front();
        }
        let then = self.samples.front().copied();
        self.samples.push_back(now);
        let then = then?;
        if let Some(cores) = proc::supplied_load() {
            let others_permille = cores.saturating_mul(1000);
            return Some(MachineLoad {
                others_permille,
                on_battery: false,
                lacks_memory: false,
                activity: None,
            });
        }
        let ticks = now.all.0.saturating_sub(then.all.0 + now.own.0.saturating_sub(then.own.0));
        let spent = Span::from(proc::duration_of(ticks));
        let passed = (now.at - then.at).into();
        let before = std::mem::replace(&mut self.terminals, Terminals::read(Path::new("/dev")));
        Some(MachineLoad {
            others_permille: u32::try_from(spent.permille_of(passed)).unwrap_or(u32::MAX),
            on_battery: is_on_battery(Path::new("/sys/class/power_supply")),
            lacks_memory: lacks_memory(
                (now.stalled - then.stalled).permille_of(passed),
                MemoryInfo::read().map(|it| it.available_permille()),
            ),
            activity: (self.terminals.have_input_since(&before).then_some(Activity::Terminal))
                .or(self.desktop.is_active().then_some(Activity::Desktop)),
        })
    }
}

/// Times of the last input on all consoles and pseudoterminals, as w(1) reads them.
#[derive(Debug)]
struct Terminals(Vec<i64>);

impl Terminals {
    fn read(devices: &Path) -> Self {
        // Desktops and getty use the first few of the 63 consoles.
        let consoles = (1..=12).map(|number| devices.join(format!("tty{number}")));
        let others = fs::read_dir(devices.join("pts")).into_iter().flatten().flatten();
        // The other end of every pseudoterminal is `ptmx`, for which output counts as input.
        let others = others.map(|entry| entry.path()).filter(|path| !path.ends_with("ptmx"));
        Self(consoles.chain(others).filter_map(|it| Some(fs::metadata(it).ok()?.atime())).collect())
    }

    /// Compares no times with the clock, which may have been set.
    fn have_input_since(&self, before: &Self) -> bool {
        self.0.iter().any(|time| !before.0.contains(time))
    }
}

fn lacks_memory(stalled_permille: u64, available_permille: Option<u64>) -> bool {
    let is_stalled = stalled_permille >= STALLED_PERMILLE;
    let needed = if is_stalled { PLENTY_PERMILLE } else { AVAILABLE_PERMILLE };
    available_permille.map_or(is_stalled, |available| available < needed)
}

/// Parses the total time in which some process waited for memory (Documentation/accounting/psi.rst).
fn stalled(pressure: &str) -> Option<Span> {
    Some(Span::from_us(pressure.lines().next()?.rsplit_once("total=")?.1.parse().ok()?))
}

impl Default for Monitor {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns true if the machine runs on a battery (Documentation/ABI/testing/sysfs-class-power). The chargers decide first,
/// because a battery may discharge to its threshold while plugged in, or report `Unknown` while it is not.
fn is_on_battery(supplies: &Path) -> bool {
    let value = |path: &Path, file: &str| {
        fs::read_to_string(path.join(file)).unwrap_or_default().trim().to_owned()
    };
    let supplies = fs::read_dir(supplies).into_iter().flatten().flatten().map(|it| it.path());
    // The batteries of mice and pens have the scope `Device`.
    let own = supplies.filter(|it| value(it, "scope") != "Device" && value(it, "present") != "0");
    let (batteries, chargers): (Vec<_>, Vec<_>) =
        own.partition(|it| value(it, "type") == "Battery");
    if batteries.is_empty() || chargers.iter().any(|it| matches!(&*value(it, "online"), "1" | "2"))
    {
        return false;
    }
    let has_status = |status: &str| batteries.iter().any(|it| value(it, "status") == status);
    let is_unplugged =
        chargers.iter().any(|it| value(it, "type") == "Mains" && value(it, "online") == "0");
    has_status("Discharging") || is_unplugged && !has_status("Charging")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalls_are_read() {
        let pressure = "some avg10=0.00 avg60=0.00 total=1500\nfull avg10=0.00 total=9\n";
        assert_eq!(stalled(pressure), Some(Span::from_us(1500)));
        assert_eq!(stalled(""), None);
    }

    #[test]
    fn stalls_beside_plenty_of_memory_are_no_shortage() {
        assert!(!lacks_memory(900, Some(700)) && !lacks_memory(0, Some(100)));
        assert!(lacks_memory(900, Some(100)) && lacks_memory(0, Some(40)));
        assert!(lacks_memory(900, None) && !lacks_memory(0, None));
    }

    #[test]
    fn input_on_a_terminal_counts_and_its_end_does_not() {
        let devices = tempfile::tempdir().unwrap();
        fs::create_dir(devices.path().join("pts")).unwrap();
        let type_at = |name: &str, seconds| {
            let time = std::time::UNIX_EPOCH + Duration::from_secs(seconds);
            let file = fs::File::create(devices.path().join(name)).unwrap();
            file.set_times(fs::FileTimes::new().set_accessed(time)).unwrap();
        };
        let mut known = Terminals::read(devices.path());
        let mut has_input = || {
            let before = std::mem::replace(&mut known, Terminals::read(devices.path()));
            known.have_input_since(&before)
        };
        for (name, seconds, counts) in
            [("pts/3", 100, true), ("tty2", 50, true), ("pts/ptmx", 200, false)]
        {
            type_at(name, seconds);
            assert_eq!((has_input(), has_input()), (counts, false), "{name}");
        }
        fs::remove_file(devices.path().join("pts/3")).unwrap();
        assert!(!has_input());
    }

    #[test]
    fn the_second_measurement_returns_a_load() {
        let mut monitor = Monitor::new();
        assert_eq!(monitor.look(), None);
        assert!(monitor.look().is_some());
    }

    #[test]
    fn the_mains_and_the_battery_decide_unless_it_is_a_mouses() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!is_on_battery(&directory.path().join("missing")));
        let supply = |name: &str, files: &[(&str, &str)]| {
            let supply = directory.path().join(name);
            fs::create_dir_all(&supply).unwrap();
            for (file, text) in files {
                fs::write(supply.join(file), text).unwrap();
            }
        };
        supply("hid", &[("type", "Battery\n"), ("scope", "Device\n"), ("status", "Discharging\n")]);
        supply("BAT0", &[("type", "Battery\n"), ("status", "Full\n")]);
        assert!(!is_on_battery(directory.path()));
        supply("BAT0", &[("status", "Discharging\n")]);
        assert!(is_on_battery(directory.path()));
        for (online, status, is_on) in [
            ("1", "Discharging", false),
            ("0", "Discharging", true),
            ("0", "Unknown", true),
            ("0", "Full", true),
            ("0", "Charging", false),
        ] {
            supply("AC", &[("type", "Mains\n"), ("online", online)]);
            supply("BAT0", &[("status", status)]);
            assert_eq!(is_on_battery(directory.path()), is_on, "{online} {status}");
        }
        supply("BAT0", &[("status", "Unknown"), ("present", "0")]);
        assert!(!is_on_battery(directory.path()));
        supply("BAT0", &[("present", "1")]);
        supply("ucsi", &[("type", "USB"), ("online", "2")]);
        assert!(!is_on_battery(directory.path()));
    }
}
