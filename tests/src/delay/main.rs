//! `mesh-tests-delay NAME NAME MILLISECONDS`: a link with latency between two network interfaces.
//!
//! Creates two TAP devices and forwards Ethernet frames from each to the other, in order and with the same
//! delay. The kernel can do this (netem), but not every kernel is built with it. Prints `ready` once both
//! devices exist. At the end of its standard input it exits, which removes the devices.
#![allow(clippy::expect_used)] // without the link there is nothing to do

mod tap;

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// Maximum number of frames in flight in one direction: 50 ms at a gigabit, in frames of 1,500 bytes.
/// Further frames are dropped, as on any link.
const FRAMES_ON_THE_WAY: usize = 4096;

/// Size of the largest frame of an interface with an MTU of 1,500, with a VLAN tag.
const FRAME_BYTES: usize = 1522;

struct Frame {
    bytes: Vec<u8>,
    due: Instant,
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [one, two, milliseconds] = arguments.as_slice() else {
        eprintln!("usage: mesh-tests-delay NAME NAME MILLISECONDS");
        std::process::exit(64);
    };
    let delay = Duration::from_millis(milliseconds.parse().expect("milliseconds are a number"));
    let open = |name: &str| tap::open(name).unwrap_or_else(|error| cannot(name, &error));
    let (one, two) = (open(one), open(two));
    carry(clone(&one), clone(&two), delay);
    carry(two, one, delay);
    println!("ready");
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
}

fn cannot(name: &str, error: &io::Error) -> ! {
    eprintln!("mesh-tests-delay: cannot create the TAP device {name}: {error}");
    std::process::exit(69);
}

fn clone(device: &File) -> File {
    device.try_clone().expect("a descriptor can be duplicated")
}

/// Forwards frames in one direction until the process ends.
fn carry(from: File, to: File, delay: Duration) {
    let (enter, leave) = sync_channel(FRAMES_ON_THE_WAY);
    std::thread::spawn(move || take(from, &enter, delay));
    std::thread::spawn(move || give(to, &leave));
}

fn take(mut from: File, enter: &SyncSender<Frame>, delay: Duration) {
    let mut buffer = [0; FRAME_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(length) => {
                let frame = Frame { bytes: buffer[..length].to_vec(), due: Instant::now() + delay };
                // A full queue drops the frame.
                let _ = enter.try_send(frame);
            }
            // The device is down: not up yet, or no longer.
            Err(_) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

fn give(mut to: File, leave: &Receiver<Frame>) {
    for frame in leave {
        std::thread::sleep(frame.due.saturating_duration_since(Instant::now()));
        // A device that is down drops the frame.
        let _ = to.write(&frame.bytes);
    }
}
