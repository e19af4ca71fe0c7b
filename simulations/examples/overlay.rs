//! Prints the table of docs/internals/overlay.md: `cargo run --release -p mesh-simulations --example overlay`.

#[allow(unreachable_pub, dead_code)] // tests share this file
#[path = "../tests/models/overlay.rs"]
mod overlay;

use mesh_protocol::limits;
use mesh_protocol::time::Span;
use overlay::Overlay;

const SETTLE: Span = Span::from_s(15 * 60);
const MEASURE: Span = Span::from_s(5 * 60);
const DAY: Span = Span::from_s(24 * 60 * 60);

#[allow(clippy::print_stdout)] // the table is the result
fn main() {
    println!(
        "| members | idle, B/s | with daily restarts, B/s | most connections | revocation at 99 %, s |"
    );
    println!("|---|---|---|---|---|");
    for members in [100, 1000, 10_000, limits::MEMBERS_KEPT] {
        let mut overlay = Overlay::new(members, limits::PEERS_WANTED, 1);
        overlay.run(SETTLE);
        let idle = overlay.idle_traffic(MEASURE, limits::CARD_RENEWAL);
        let restarting = overlay.idle_traffic(MEASURE, DAY);
        let most = overlay.most_connections();
        let reached = overlay.revocation(0).get(members * 99 / 100).copied();
        let seconds = reached.map_or(f64::INFINITY, |it| it.us() as f64 / 1e6);
        println!("| {members} | {idle:.0} | {restarting:.0} | {most} | {seconds:.2} |");
    }
}
