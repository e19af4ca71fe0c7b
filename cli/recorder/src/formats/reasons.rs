//! Reasons in released formats, which have only their text.
//!
//! A decoded reason always has the text from which it was decoded.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::model::nondeterminism::{Code, Nondeterminism};
use crate::model::system;
use crate::model::uncacheable::{SandboxLimit, Uncacheable};

/// Function that makes a reason from the variable part of its text, if it has one.
type Variant<T> = fn(&str) -> T;

const UNCACHEABLE: &[Variant<Uncacheable>] = &[
    |_| Uncacheable::NotStarted,
    |_| Uncacheable::Network,
    |_| Uncacheable::AlreadyTraced,
    |_| Uncacheable::Untraced,
    |_| Uncacheable::Interrupted,
    |_| Uncacheable::Signalled,
    |_| Uncacheable::LeftRunning,
    |_| Uncacheable::NoDirectory,
    |_| Uncacheable::TooManyDescriptors,
    |_| Uncacheable::InheritedFile,
    |_| Uncacheable::StreamInput,
    |_| Uncacheable::WritableInput,
    |_| Uncacheable::AppendedOutput,
    |_| Uncacheable::UnreadableOutput,
    |_| Uncacheable::LongOutput,
    |_| Uncacheable::Connection,
    |it| Uncacheable::ConnectionTo(it.into()),
    |_| Uncacheable::Lock,
    |_| Uncacheable::Namespace,
    |it| Uncacheable::UnmodelledCall(it.into()),
    |_| Uncacheable::AffectedProcess,
    |_| Uncacheable::InspectedProcess,
    |it| Uncacheable::IndirectDescriptor(it.into()),
    |it| Uncacheable::VolatileLookup(it.into()),
    |it| Uncacheable::VolatileRead(it.into()),
    |it| Uncacheable::VolatileChange(it.into()),
    |it| Uncacheable::SpecialInput(it.into()),
    |it| Uncacheable::VolatileProgram(it.into()),
    |it| Uncacheable::RelativeDate(it.into()),
    |_| Uncacheable::CompilerDate,
    |_| Uncacheable::TimeZone,
    |it| Uncacheable::UnknownHelper(it.into()),
    |it| Uncacheable::ChangedMeanwhile(it.into()),
    |it| Uncacheable::CreatedMeanwhile(it.into()),
    |it| Uncacheable::Contested(it.into()),
    |it| Uncacheable::Appended(it.into()),
    |it| Uncacheable::MovedDirectory(it.into()),
    |it| Uncacheable::HardLink(it.into()),
    |it| Uncacheable::ExtendedAttributes(it.into()),
    |it| Uncacheable::DefaultAcl(it.into()),
    |it| Uncacheable::SpecialOutput(it.into()),
    |it| Uncacheable::SparseFile(it.into()),
    |it| Uncacheable::DiskAlmostFull(it.into()),
    |_| SandboxLimit::NeedsOwnRun.into(),
    |it| SandboxLimit::SecretKey(it.into()).into(),
    |it| SandboxLimit::MachineFile(it.into()).into(),
    |it| SandboxLimit::MachineProgram(it.into()).into(),
    |it| SandboxLimit::InodeDetails(it.into()).into(),
    |it| SandboxLimit::NeedsRoot(it.into()).into(),
    |_| SandboxLimit::Owner.into(),
    |_| SandboxLimit::OpenFiles.into(),
    |_| SandboxLimit::OldListingCall.into(),
    |it| SandboxLimit::UnknownOrder(it.into()).into(),
    |it| SandboxLimit::UnusualFile(it.into()).into(),
    |it| SandboxLimit::SeveralNames(it.into()).into(),
    |it| SandboxLimit::OwnFile(it.into()).into(),
];

const NONDETERMINISM: &[Variant<Nondeterminism>] = &[
    |it| Nondeterminism::Draw(it.into()),
    |it| Nondeterminism::RandomFile(it.into()),
    |it| Nondeterminism::Noise(it.into()),
    |it| Nondeterminism::NewTime(it.into()),
    |it| Nondeterminism::Clock(Code::Argument(it.into())),
];

/// Returns the variant with this text. Of several, it returns the one with the shortest variable part.
fn decode<T: Display>(text: &str, variants: &[Variant<T>]) -> Option<T> {
    let matching = variants.iter().filter_map(|variant| {
        let pattern = variant("\0").to_string();
        let part = match pattern.split_once('\0') {
            Some((before, after)) => text.strip_circumfix(before, after)?,
            None => (pattern == text).then_some("")?,
        };
        Some((part, variant))
    });
    matching.min_by_key(|(part, _)| part.len()).map(|(part, variant)| variant(part))
}

pub(super) fn decode_uncacheable(text: &str) -> Uncacheable {
    match decode(text, UNCACHEABLE) {
        // Two variants have this text, and only the file tells them apart.
        Some(Uncacheable::Sandbox(SandboxLimit::MachineFile(file)))
            if !system::is_about_machine(&file) =>
        {
            Nondeterminism::RandomFile(file).into()
        }
        Some(reason) => reason,
        None => decode(text, NONDETERMINISM)
            .map_or_else(|| Uncacheable::Reported(text.to_owned()), Uncacheable::from),
    }
}

pub(super) fn decode_nondeterminism(text: &str) -> Nondeterminism {
    decode(text, NONDETERMINISM).unwrap_or_else(|| Nondeterminism::Reported(text.to_owned()))
}

/// Writes its text.
impl Serialize for Uncacheable {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Uncacheable {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(decode_uncacheable(&String::deserialize(deserializer)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::only_here::OnlyHere;

    #[test]
    fn each_variant_is_decoded_from_its_text() {
        let nondeterministic = NONDETERMINISM.iter().map(|variant| variant("/a").into());
        for reason in
            UNCACHEABLE.iter().map(|variant| variant("/proc/cpuinfo")).chain(nondeterministic)
        {
            assert_eq!(decode_uncacheable(&reason.to_string()), reason);
        }
    }

    #[test]
    fn released_texts_lead_to_the_same_decisions() {
        let decoded = |text| OnlyHere::from(decode_uncacheable(text));
        assert_eq!(decoded("it depends on chance or on the time"), OnlyHere::NeedsOwnRun);
        for text in [
            "it made a connection",
            "it made a connection to /run/a",
            "it made a connection to the network",
        ] {
            assert_eq!(decoded(text), OnlyHere::Connected(text.to_owned()));
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_stays_the_same(text in "(it read |it made |, which changes|/a|\0| ){0,5}") {
            proptest::prop_assert_eq!(decode_uncacheable(&text).to_string(), text);
        }
    }
}
