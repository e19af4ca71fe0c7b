//! The description of each system call that mesh intercepts.
//!
//! A row of the table says which arguments name the call's files, which filters report it and what it then means,
//! and how the broker of the container engine treats it. Filters and decoders follow from these rows.
//!
//! The sandbox has its own list of the calls that it allows, so that describing a call never permits it.

mod kinds;
mod table;

pub use kinds::{BrokerCall, FileCall};
pub(crate) use kinds::{CallKind, Flags, Group, Naming, Unless};
use table::CALLS;

/// Name of any use of the network in reports.
pub(crate) const NETWORK: &str = "a connection to the network";

/// Bound of the numbers of calls on both architectures.
const NUMBERS: usize = 512;

/// The rows by number, because a process waits during each look-up.
static BY_NUMBER: [Option<&Description>; NUMBERS] = {
    let mut rows = [None; NUMBERS];
    let mut at = 0;
    while at < CALLS.len() {
        let number = CALLS[at].number as usize;
        assert!(rows[number].is_none(), "a call has two rows");
        rows[number] = Some(&CALLS[at]);
        at += 1;
    }
    rows
};

/// Description of one system call.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    number: i64,
    naming: Option<Naming>,
    rules: [Option<Watched>; 2],
    descriptors: &'static [usize],
    broker: Option<BrokerCall>,
}

/// Rule by which a filter reports a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watched {
    pub(crate) number: i64,
    pub(crate) unless: Unless,
    pub(crate) kind: CallKind,
    group: Group,
}

/// Returns the description of a call of this architecture, if mesh intercepts it.
pub fn describe(number: i64) -> Option<&'static Description> {
    *BY_NUMBER.get(usize::try_from(number).ok()?)?
}

/// Returns the numbers of the calls that the broker of the container engine answers.
pub fn brokered() -> impl Iterator<Item = i64> {
    CALLS.iter().filter(|call| call.broker.is_some()).map(|call| call.number)
}

/// Returns the calls that name a file by its path.
pub(crate) fn with_paths() -> impl Iterator<Item = &'static Description> {
    CALLS.iter().filter(|call| call.naming.is_some_and(|it| it != Naming::Descriptor))
}

/// Returns the rules of a group.
pub(crate) fn watched_in(group: Group) -> impl Iterator<Item = &'static Watched> {
    CALLS.iter().flat_map(Description::rules).filter(move |rule| rule.group == group)
}

/// Returns calls that use an open file, each with the position of the descriptor.
pub(crate) fn uses_of_descriptors() -> impl Iterator<Item = (i64, usize)> {
    CALLS.iter().flat_map(|call| call.descriptors().map(|at| (call.number, at)))
}

/// Begins a row.
const fn call(number: i64) -> Description {
    Description { number, naming: None, rules: [None; 2], descriptors: &[], broker: None }
}

impl Description {
    /// Sets the way in which the call names its files.
    const fn names(self, naming: Naming) -> Self {
        Self { naming: Some(naming), ..self }
    }

    /// Adds a rule.
    const fn watch(mut self, group: Group, kind: CallKind) -> Self {
        let rule = Some(Watched { number: self.number, unless: Unless::Never, kind, group });
        self.rules = match self.rules {
            [None, _] => [rule, None],
            [first, None] => [first, rule],
            _ => panic!("a call has at most two rules"),
        };
        self
    }

    /// Adds an exception to the last rule.
    const fn unless(mut self, unless: Unless) -> Self {
        match &mut self.rules {
            [_, Some(rule)] | [Some(rule), None] => rule.unless = unless,
            [None, None] => panic!("an exception needs a rule"),
        }
        self
    }

    /// Sets the positions of the descriptors that the call reads, writes or duplicates.
    const fn uses(self, descriptors: &'static [usize]) -> Self {
        Self { descriptors, ..self }
    }

    /// Has the broker answer the call.
    const fn broker(self, call: BrokerCall) -> Self {
        Self { broker: Some(call), ..self }
    }

    /// Returns the meaning of the call to the broker, if that answers it.
    pub fn broker_call(&self) -> Option<BrokerCall> {
        self.broker
    }

    pub(crate) fn number(&self) -> i64 {
        self.number
    }

    pub(crate) fn naming(&self) -> Option<Naming> {
        self.naming
    }

    pub(crate) fn rules(&self) -> impl Iterator<Item = &Watched> {
        self.rules.iter().flatten()
    }

    pub(crate) fn descriptors(&self) -> impl Iterator<Item = usize> {
        self.descriptors.iter().copied()
    }
}

impl Watched {
    /// Returns true if a filter may report a call because of this rule.
    pub(crate) fn matches(&self, number: i64, arguments: &[u64; 6]) -> bool {
        let low = |at: usize| arguments[at] as u32;
        let is_exempt = || match self.unless {
            Unless::Never | Unless::IsOfDescriptor(_) | Unless::IsOfDescriptorOrMarked(_) => false,
            Unless::Is(at, number) => low(at) == number,
            Unless::IsNull(at) => arguments[at] == 0,
            Unless::IsNoneOf(at, numbers) => !numbers.contains(&low(at)),
        };
        self.number == number && !is_exempt()
    }

    /// Returns true if the call reads the metadata of a file.
    pub(crate) fn is_stat(&self) -> bool {
        matches!(self.kind, CallKind::Stat) && self.number != libc::SYS_fstat
    }

    /// Returns true if the call gives a file another name.
    pub(crate) fn is_renaming(&self) -> bool {
        matches!(self.kind, CallKind::Move | CallKind::MoveWithFlags(_) | CallKind::Link)
    }
}

#[cfg(test)]
mod tests {
    use super::CallKind::*;
    use super::*;

    #[test]
    fn each_call_about_a_file_names_it() {
        let needs_path = |rule: &Watched| {
            matches!(rule.kind, Open(_) | Execute(_) | Stat | Truncate | Attributes | Owner)
                || matches!(rule.kind, Make | MakeLink | Link | Move | MoveWithFlags(_))
                || matches!(rule.kind, Remove(_) | RemoveDirectory)
        };
        for call in CALLS {
            let is_about_file =
                call.rules().any(needs_path) || matches!(call.broker, Some(BrokerCall::File(_)));
            assert_eq!(call.naming.is_some(), is_about_file, "{call:?}");
        }
    }

    #[test]
    fn the_arguments_choose_between_the_rules_of_a_call() {
        let group = |request| {
            let mut rules = describe(libc::SYS_ioctl).unwrap().rules();
            rules
                .find(|it| it.matches(libc::SYS_ioctl, &[0, request, 0, 0, 0, 0]))
                .map(|it| it.group)
        };
        // `FS_IOC_SETFLAGS`, `TCSETS` and `FIONBIO`.
        assert_eq!(
            [0x4008_6602, 0x5402, 0x5421].map(group),
            [Some(Group::Changes), Some(Group::Terminals), None]
        );
    }

    #[test]
    fn other_numbers_have_no_description() {
        for number in [-1, libc::SYS_getpid, 0x4000_0000 + libc::SYS_openat] {
            assert!(describe(number).is_none(), "{number}");
        }
    }
}
