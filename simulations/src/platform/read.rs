//! Reads `[platform]` of a scenario.

use std::path::Path;
use std::sync::Arc;

use super::hosts::SPEED_MIN;
use super::{
    CacheState, Churn, CpuCosts, HostGroup, Liars, Lie, Link, OnDemand, OutageTrace, Platform,
    SharedMachine, SimGrid, Stragglers, Tcp, outages, simgrid,
};
use crate::config::{ConfigError, Section, Unit};
use crate::input::moment::{UNIX_MAX_S, parse_clear_date};
use crate::input::{SECONDS_MAX, read_text};
use crate::kernel::{Distribution, SimDuration, SimTime};
use crate::limits::{CORES_MAX, GROUPS_MAX, HOSTS_MAX, INPUT_BYTES_MAX};

const POSITIVE: std::ops::RangeInclusive<f64> = f64::MIN_POSITIVE..=f64::MAX;
/// Accepted times, in seconds.
const SECONDS: std::ops::RangeInclusive<f64> = 0.0..=SECONDS_MAX;

impl Platform {
    /// Reads `[platform]`.
    pub fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let tables = section.sections("machines")?;
        let machines = tables.iter().map(read_machine).collect::<Result<Vec<_>, _>>()?;
        let (groups, simgrid) = match read_file(section, &machines)? {
            Some(found) => found,
            None => {
                let tables = section.sections("hosts")?;
                let groups =
                    tables.iter().map(|table| read_group(table, &machines, &HostGroup::named("")));
                (groups.collect::<Result<_, _>>()?, SimGrid::default())
            }
        };
        let hosts: u64 = groups.iter().map(|group| u64::from(group.count)).sum();
        if groups.is_empty() || groups.len() > GROUPS_MAX {
            return Err(section.wrong(
                "hosts",
                format!("{} groups", groups.len()),
                format!("1 to {GROUPS_MAX} [[platform.hosts]], or the key file"),
            ));
        }
        if hosts > HOSTS_MAX {
            let allowed = format!("{HOSTS_MAX} hosts in all groups together");
            return Err(section.wrong("hosts", format!("{hosts} hosts"), allowed));
        }
        let span = |key, default| {
            let seconds = section.number(key, Unit::Seconds, SECONDS)?;
            Ok(SimDuration::from_seconds(seconds.unwrap_or(default)))
        };
        let platform = Self {
            groups,
            machines,
            backbone: section.table("backbone", read_link)?,
            control_latency: span("control", 0.0)?,
            detection_delay: span("detection", 2.0)?,
            simgrid: SimGrid { tcp: Tcp::read(section)?, ..simgrid },
        };
        section.finish()?;
        Ok(platform)
    }
}

/// Reads the platform file, if there is one. Each `[[platform.hosts]]` then adds settings to one of
/// its groups.
fn read_file(
    section: &Section<'_>,
    machines: &[SharedMachine],
) -> Result<Option<(Vec<HostGroup>, SimGrid)>, ConfigError> {
    let found = section.load("file", "a SimGrid platform in XML", |path, notes| {
        let directory = path.parent().unwrap_or(Path::new(""));
        let open = |name: &str| read_text(&directory.join(name), INPUT_BYTES_MAX);
        simgrid::parse(&read_text(path, INPUT_BYTES_MAX)?, &open, notes)
    })?;
    let Some((mut groups, simgrid)) = found else { return Ok(None) };
    let refuse = |table: &Section<'_>, keys: &[&'static str]| match keys
        .iter()
        .find(|key| table.has(key))
    {
        Some(key) => {
            Err(table.wrong(key, "the platform file determines this", "only without platform.file"))
        }
        None => Ok(()),
    };
    refuse(section, &["backbone"])?;
    for table in section.sections("hosts")? {
        refuse(&table, &["count", "access", "uplink"])?;
        let allowed = "the id of a <host> or <cluster> of the platform file";
        let name = table.need("name", table.text("name")?, allowed)?;
        let group = groups.iter_mut().find(|group| group.name == name);
        let group =
            group.ok_or_else(|| table.wrong("name", format!("no group {name:?}"), allowed))?;
        *group = read_group(&table, machines, group)?;
    }
    Ok(Some((groups, simgrid)))
}

fn read_machine(section: &Section<'_>) -> Result<SharedMachine, ConfigError> {
    let name = section.text("name")?;
    let cost = |key| {
        let seconds = section.number(key, Unit::Seconds, SECONDS)?;
        Ok(SimDuration::from_seconds(seconds.unwrap_or(0.0)))
    };
    let costs = CpuCosts {
        submit: cost("submit")?,
        lease: cost("lease")?,
        sandbox: cost("sandbox")?,
        message: cost("message")?,
    };
    let machine = SharedMachine {
        name: section.need("name", name, "the name of the machine")?.to_owned(),
        cores: section.integer("cores", 1..=CORES_MAX)?.unwrap_or(1) as u32,
        costs,
    };
    section.finish()?;
    Ok(machine)
}

/// Reads a group. Its size, speed and outages default to those of `base`.
fn read_group(
    section: &Section<'_>,
    machines: &[SharedMachine],
    base: &HostGroup,
) -> Result<HostGroup, ConfigError> {
    let name = section.text("name")?;
    let caches =
        [("cold", CacheState::Cold), ("common", CacheState::Common), ("warm", CacheState::Warm)];
    let group = HostGroup {
        name: section.need("name", name, "the name of the group")?.to_owned(),
        count: section.integer("count", 1..=HOSTS_MAX)?.map_or(base.count, |count| count as u32),
        cores: section.integer("cores", 1..=CORES_MAX)?.map_or(base.cores, |cores| cores as u32),
        speed: read_speed(section)?.unwrap_or(base.speed),
        memory: section.number("memory", Unit::Bytes, POSITIVE)?.map_or(u64::MAX, |b| b as u64),
        cache: section.choice("cache", &caches)?.unwrap_or(CacheState::Cold),
        start: section.distribution("start", Unit::Seconds)?.unwrap_or(Distribution::Constant(0.0)),
        access: read_line(section, "access")?.0,
        uplink: read_line(section, "uplink")?.0,
        churn: section.table("churn", |it| read_churn(it, ["up", "down"]))?.or(base.churn.clone()),
        owner: section.table("owner", |it| read_churn(it, ["idle", "busy"]))?,
        stragglers: section.table("stragglers", read_stragglers)?,
        machine: section
            .text("machine")?
            .map(|name| {
                machines.iter().position(|machine| machine.name == name).ok_or_else(|| {
                    let names: Vec<&str> = machines.iter().map(|m| m.name.as_str()).collect();
                    let allowed = format!("a [[platform.machines]]: {}", names.join(", "));
                    section.wrong("machine", format!("no machine {name:?}"), allowed)
                })
            })
            .transpose()?,
        liars: section.table("liars", read_liars)?,
        burst: section.table("burst", read_burst)?,
        access_upload: read_line(section, "access")?.1,
        uplink_upload: read_line(section, "uplink")?.1,
        store: section.number("store", Unit::Bytes, 0.0..=f64::MAX)?.map(|bytes| bytes as u64),
        tickets: read_tickets(section)?,
    };
    for (key, churn) in [("churn", &group.churn), ("owner", &group.owner)] {
        if let Some(Churn::Trace(trace)) = churn
            && let (nodes, hosts) = (trace.nodes.len(), group.count)
            && nodes > hosts as usize
        {
            section.warn(
                key,
                format_args!("the hosts follow only {hosts} of the {nodes} nodes of the trace"),
            );
        }
    }
    if group.burst.is_some() && group.churn.is_some() {
        return Err(section.wrong(
            "churn",
            "a burst starts and ends these hosts",
            "either churn or burst",
        ));
    }
    section.finish()?;
    Ok(group)
}

/// Reads a link, and its bandwidth for sending if that differs.
fn read_line(
    parent: &Section<'_>,
    key: &'static str,
) -> Result<(Option<Link>, Option<f64>), ConfigError> {
    let line = parent.table(key, |section| {
        let upload = section.number("upload", Unit::Rate, POSITIVE)?;
        Ok((Some(read_link(section)?), upload))
    })?;
    Ok(line.unwrap_or_default())
}

/// Reads the number of tickets of a group of volunteers. By default, each has its own.
fn read_tickets(section: &Section<'_>) -> Result<Option<u32>, ConfigError> {
    let is_volunteer = section.choice("role", &[("member", false), ("volunteer", true)])?;
    match (is_volunteer, section.integer("tickets", 1..=HOSTS_MAX)?) {
        (Some(true), tickets) => Ok(Some(tickets.unwrap_or(HOSTS_MAX) as u32)),
        (_, None) => Ok(None),
        (_, Some(_)) => {
            Err(section.wrong("tickets", "the hosts are trusted", "only with role = \"volunteer\""))
        }
    }
}

fn read_link(section: &Section<'_>) -> Result<Link, ConfigError> {
    Ok(Link {
        latency_s: section.number("latency", Unit::Seconds, SECONDS)?.unwrap_or(0.0),
        bandwidth: section.number("bandwidth", Unit::Rate, POSITIVE)?.unwrap_or(f64::INFINITY),
    })
}

fn read_speed(section: &Section<'_>) -> Result<Option<Distribution>, ConfigError> {
    let speed = section.distribution("speed", Unit::Plain)?;
    let is_exact = matches!(speed, Some(Distribution::Constant(speed)) if speed > 0.0);
    if !is_exact && speed.is_some_and(|speed| speed.mean() < 10.0 * SPEED_MIN) {
        section.warn(
            "speed",
            format_args!("0, and random speeds below {SPEED_MIN}, count as {SPEED_MIN}"),
        );
    }
    Ok(speed)
}

fn read_stragglers(section: &Section<'_>) -> Result<Stragglers, ConfigError> {
    let share = section.number("share", Unit::Plain, 0.0..=1.0)?;
    let slowdown = section.distribution("slowdown", Unit::Plain)?;
    let stragglers = Stragglers {
        share: section.need("share", share, "a probability from 0 to 1")?,
        slowdown: section.need("slowdown", slowdown, "a number or a distribution")?,
    };
    if stragglers.slowdown.minimum() < 1.0 {
        section.warn("slowdown", "factors below 1 count as 1");
    }
    Ok(stragglers)
}

fn read_liars(section: &Section<'_>) -> Result<Liars, ConfigError> {
    let share = section.number("share", Unit::Plain, 0.0..=1.0)?;
    let lies = [("bytes", Lie::Bytes), ("result", Lie::Result)];
    Ok(Liars {
        share: section.need("share", share, "a probability from 0 to 1")?,
        lie: section.choice("lie", &lies)?.unwrap_or(Lie::Bytes),
        after: section.integer("after", 0..=1_000_000)?.unwrap_or(0) as u32,
    })
}

fn read_burst(section: &Section<'_>) -> Result<OnDemand, ConfigError> {
    let seconds = |key| section.number(key, Unit::Seconds, 1.0..=*SECONDS.end());
    Ok(OnDemand {
        cold_start: section
            .distribution("cold_start", Unit::Seconds)?
            .unwrap_or(Distribution::Constant(1.0)),
        idle: SimDuration::from_seconds(seconds("idle")?.unwrap_or(5.0)),
        lifetime: SimDuration::from_seconds(seconds("lifetime")?.unwrap_or(900.0)),
        is_priced: section.bool("priced")?.unwrap_or(false),
        budget: seconds("budget")?.map(SimDuration::from_seconds),
    })
}

fn read_churn(
    section: &Section<'_>,
    [there, away]: [&'static str; 2],
) -> Result<Churn, ConfigError> {
    let form = "a CSV file with the columns node, gone_s, back_s; or a state profile of SimGrid";
    let origin_s = if section.has("trace") { read_origin(section)? } else { None };
    let read = |path: &Path, notes: &mut _| {
        outages::parse(&read_text(path, INPUT_BYTES_MAX)?, origin_s, notes)
    };
    Ok(if let Some(recorded) = section.load("trace", form, read)? {
        recorded
    } else if section.has("outages") {
        Churn::Trace(Arc::new(read_listed_outages(section)?))
    } else {
        let up = section.distribution(there, Unit::Seconds)?;
        let down = section.distribution(away, Unit::Seconds)?;
        let allowed = "seconds or a distribution; or the key trace";
        let up = section.need(there, up, allowed)?;
        let down = section.need(away, down, allowed)?;
        // Outages without duration would stop virtual time.
        if up.mean() + down.mean() < 1e-3 {
            return Err(section.wrong(
                there,
                "outages and the time between them take less than 1 ms",
                "means of at least 1 ms together",
            ));
        }
        match section.bool("steady")? {
            Some(true) => Churn::Steady { up, down },
            _ => Churn::Random { up, down },
        }
    })
}

/// Reads the time of a trace at which the simulation starts, in seconds.
fn read_origin(section: &Section<'_>) -> Result<Option<f64>, ConfigError> {
    if let Some(date) = section.text("origin").ok().flatten().and_then(parse_clear_date) {
        return Ok(Some(date));
    }
    section.number("origin", Unit::Seconds, 0.0..=UNIX_MAX_S).map_err(|_| {
        let allowed = "seconds, or a date in quotation marks such as \"2024-01-31 09:30\"";
        section.wrong("origin", "not a time", allowed)
    })
}

/// Reads outages that the scenario lists, and that all hosts of the group share.
fn read_listed_outages(section: &Section<'_>) -> Result<OutageTrace, ConfigError> {
    let (mut outages, mut since) = (Vec::new(), 0.0);
    for outage in section.sections("outages")? {
        let gone = outage.number("gone", Unit::Seconds, since..=*SECONDS.end())?;
        let gone = outage.need("gone", gone, "the start of the outage, in seconds")?;
        since =
            outage.number("back", Unit::Seconds, gone..=*SECONDS.end())?.unwrap_or(*SECONDS.end());
        outage.finish()?;
        outages.push((SimTime::from_seconds(gone), SimTime::from_seconds(since)));
    }
    Ok(OutageTrace { nodes: vec![outages] })
}
