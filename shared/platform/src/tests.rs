//! Tests this system's implementation and the fallbacks with real processes.

use std::process::{Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use super::*;

fn check_process_states(read_state: fn(u32) -> ProcessState) {
    let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
    let transitions = [
        (Signal::STOP, ProcessState::Stopped),
        (Signal::CONT, ProcessState::Running),
        (Signal::KILL, ProcessState::Exited),
    ];

    for (signal, expected) in transitions {
        kill_process(Pid::from_child(&child), signal).unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        while read_state(child.id()) != expected {
            assert!(Instant::now() < deadline, "the process is not {expected:?}");
            std::thread::yield_now();
        }
    }

    child.wait().unwrap();
    assert_eq!(read_state(child.id()), ProcessState::Exited);
}

#[test]
fn process_state_follows_signals() {
    check_process_states(process_state);
}

#[test]
fn process_runs_until_its_last_thread_stops_or_exits() {
    assert_eq!(ProcessState::from_codes("TTR"), ProcessState::Running);
    assert_eq!(ProcessState::from_codes("ZD"), ProcessState::Running);
}

#[test]
#[ignore = "needs ps"]
fn fallbacks_agree_with_this_system() {
    check_process_states(portable::process_state);

    let _allocation = std::hint::black_box(vec![1_u8; 64 << 20]);
    assert!(portable::resident_bytes().unwrap().abs_diff(resident_bytes().unwrap()) < 16 << 20);
    assert!(portable::total_memory_bytes().unwrap() >= total_memory_bytes().unwrap());
    assert!(portable::open_file_count().unwrap() >= 3);
}
