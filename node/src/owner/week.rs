//! Local time as a minute of the week.
#![allow(unsafe_code)] // localtime_r(3), which alone knows the time zone as all other programs see it.

use mesh_protocol::typed::hours::DAY_MINUTES;

unsafe extern "C" {
    fn tzset();
}

/// Returns the minutes since the beginning of Monday for a time in seconds since 1970.
pub fn minute(now_s: u64) -> u32 {
    let now = now_s as _;
    // SAFETY: a tm of all zeros is valid, and both pointers are to local variables. The calls read the
    // environment, which mesh never changes. `tzset` notices that a laptop has changed its zone.
    let local = unsafe {
        let mut local: libc::tm = std::mem::zeroed();
        tzset();
        libc::localtime_r(&raw const now, &raw mut local);
        local
    };
    (local.tm_wday as u32 + 6) % 7 * DAY_MINUTES + (local.tm_hour * 60 + local.tm_min) as u32
}
