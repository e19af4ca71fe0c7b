//! Why a file is private.

/// How far the user has agreed that a private file leaves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum Consent {
    /// The user has named it for this work. Workers may get it, but nobody gets a copy of the result.
    Given,
    /// The user has named it for earlier work, and may name what that has made.
    Earlier,
    #[default]
    Missing,
}

/// The reasons why a file is private.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Secrecy {
    pub(super) is_ignored: bool,
    pub(super) is_closed: bool,
    /// True if its name or its content shows a credential.
    pub(super) is_secret: bool,
    pub(super) consent: Consent,
}

/// Bit that tells an encoded [`Secrecy`] from the kind of a project.
const TAG: u8 = 0x40;

impl Secrecy {
    pub(super) fn is_private(self) -> bool {
        self.is_ignored || self.is_closed || self.is_secret
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self {
            is_ignored: self.is_ignored || other.is_ignored,
            is_closed: self.is_closed || other.is_closed,
            is_secret: self.is_secret || other.is_secret,
            consent: self.consent.max(other.consent),
        }
    }

    pub(super) fn encode(self) -> u8 {
        let [ignored, closed, secret] =
            [self.is_ignored, self.is_closed, self.is_secret].map(u8::from);
        TAG | (self.consent as u8) << 3 | secret << 2 | closed << 1 | ignored
    }

    pub(super) fn decode(byte: u8) -> Option<Self> {
        let consent = match byte >> 3 & 3 {
            0 => Consent::Given,
            1 => Consent::Earlier,
            _ => Consent::Missing,
        };
        let [is_ignored, is_closed, is_secret] = [1, 2, 4].map(|bit| byte & bit != 0);
        (byte & TAG != 0).then_some(Self { is_ignored, is_closed, is_secret, consent })
    }
}
