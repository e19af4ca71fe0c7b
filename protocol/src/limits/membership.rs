//! Limits of a membership over the years: validity, renewal and absence.

use super::MEMBERS_KEPT;
use crate::time::Span;

const DAY: Span = Span::from_s(24 * 60 * 60);

/// Validity of a member's certificate, from its admission or last renewal.
pub const CERTIFICATE_LIFE: Span = DAY.saturating_mul(365);

/// Validity of an admin's certificate. Only the founder can renew it, and the certificates that the admin signs end with
/// it, so it has to outlast a long absence of the founder.
pub const ADMIN_LIFE: Span = CERTIFICATE_LIFE.saturating_mul(10);

/// Validity of the certificate of a mesh's founder: practically unlimited.
pub const FOUNDER_LIFE: Span = CERTIFICATE_LIFE.saturating_mul(100);

/// Age at which a certificate is renewed by the admin that signed it. A member can then be off for eleven months.
pub const RENEW_AFTER: Span = DAY.saturating_mul(30);

/// Age at which any admin renews a certificate. The delay gives a revocation of its signer time to reach them.
pub const RENEW_ELSEWHERE_AFTER: Span = DAY.saturating_mul(90);

/// Remaining validity below which a node warns of a certificate.
pub const EXPIRY_WARNING: Span = DAY.saturating_mul(180);

/// Maximum difference between the clocks of a member and the admin that renews its certificate.
pub const RENEWAL_SKEW: Span = DAY;

/// Maximum time between two attempts to renew a certificate.
pub const RENEWAL_BACKOFF_MAX: Span = Span::from_s(10 * 60);

/// Time after which a member that nobody has met is no longer listed.
pub const FORGOTTEN_AFTER: Span = DAY.saturating_mul(30);

/// Maximum number of absent members that a node still dials. Admins stay longest, then those that it met last.
pub const ABSENT_KEPT: usize = 1024;

/// Maximum number of admissions whose sponsor a node remembers: those of all members, and of two years of former ones.
pub const SPONSORS_KEPT: usize = 4 * MEMBERS_KEPT;

/// Time for which a report of a cloned machine is shown. Members repeat it every minute while both machines run.
pub const CLONE_REPORT_LIFE: Span = Span::from_s(5 * 60);

/// Number of admins that one attempt to renew a certificate dials.
pub const ADMINS_DIALLED: usize = 3;

/// Time after which a member gives up a ticket that it does not depend on.
pub const REPAIR_PATIENCE: Span = Span::from_s(15);
