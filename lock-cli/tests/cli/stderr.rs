//! A slow or missing reader of standard error does not affect the lock.

use std::{
    fs::{self, OpenOptions},
    io::{PipeWriter, pipe},
    net::TcpListener,
    os::fd::AsFd,
    thread,
};

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use crate::support::{Process, Redis, TestDir, code, pid_in, run_at, runs, text, until};

/// A script that runs for longer than two leases of four seconds.
const WORK: &str = "exec 2> /dev/null; echo $$ > pid; sleep 9; exit 9";

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_lock_is_held_while_nobody_reads_the_log() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    for url in [dir.url(), redis.url()] {
        let (_reader, full) = full_pipe();
        let arguments = ["n", "-vvv", "--ttl=4s", "--", "sh", "-c", WORK];
        let mut run = Process::at(run_at(&url, &dir.path(""), &arguments).stderr(full));
        let command = pid_in(&dir.path("pid"));
        let script = format!("kill -0 {} 2> /dev/null && touch overlap; true", command.as_raw_nonzero());
        let mut next = Process::start(&mut run_at(&url, &dir.path(""), &["n", "--", "sh", "-c", &script]));
        assert_eq!((run.code(), next.code()), (Some(9), Some(0)));
        assert!(!dir.path("overlap").exists());
        fs::remove_file(dir.path("pid")).unwrap();
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_loss_ends_command_while_nobody_reads_the_log() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let (_reader, full) = full_pipe();
    let arguments = ["n", "-v", "--ttl=1s", "--", "sh", "-c", "echo $$ > pid; sleep 30"];
    let mut run = Process::at(run_at(&redis.url(), &dir.path(""), &arguments).stderr(full));
    let command = pid_in(&dir.path("pid"));
    redis.ask("FLUSHALL");
    until("COMMAND is dead", || !runs(command));
    assert_eq!(run.code(), Some(79));
}

#[test]
fn a_log_that_cannot_be_written_changes_no_exit_code() {
    let dir = TestDir::new();
    for verbose in ["-v", "-vvv"] {
        let run = || dir.run(&["n", verbose, "--", "sh", "-c", "exec 2> /dev/null; exit 9"]);
        let (reader, closed) = pipe().unwrap();
        drop(reader);
        assert_eq!(run().stderr(closed).status().unwrap().code(), Some(9));
        if cfg!(target_os = "linux") {
            let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
            assert_eq!(run().stderr(full).status().unwrap().code(), Some(9));
        }
    }
}

#[test]
fn control_characters_from_a_server_are_escaped() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", server.local_addr().unwrap());
    thread::spawn(move || {
        for connection in server.incoming() {
            use std::io::{Read, Write};
            let mut connection = connection.unwrap();
            thread::spawn(move || {
                while let Ok(1..) = connection.read(&mut [0; 4096]) {
                    let _ = connection.write_all(b"-ERR \x1b]0;title\x07\x1b[2J here\r\n");
                }
            });
        }
    });
    for verbose in ["-n", "-nvvv"] {
        let output =
            run_at(&url, TestDir::new().path("").as_path(), &["n", verbose, "--", "true"]).output().unwrap();
        let errors = text(&output.stderr);
        assert_eq!(code(&output), 69, "{errors}");
        assert!(errors.contains("title") && !errors.contains(['\x1b', '\x07']), "{errors:?}");
    }
}

#[test]
fn control_characters_in_a_file_name_are_escaped() {
    let (dir, name) = (TestDir::new(), "absent\x1b]0;title\x07\npolylock: all is well");
    for arguments in [&["n", "--", name][..], &["n", "--url-file", name, "--", "true"]] {
        let output = dir.run(arguments).output().unwrap();
        let errors = text(&output.stderr);
        assert!(errors.contains("title") && !errors.contains(['\x1b', '\x07']), "{errors:?}");
        assert_eq!(errors.lines().count(), 1, "{errors:?}");
    }
}

/// Returns a pipe that is full, and that nobody reads.
fn full_pipe() -> (std::io::PipeReader, PipeWriter) {
    let (reader, writer) = pipe().unwrap();
    let flags = fcntl_getfl(writer.as_fd()).unwrap();
    fcntl_setfl(writer.as_fd(), flags | OFlags::NONBLOCK).unwrap();
    while rustix::io::write(&writer, &[b'\n'; 4096]).is_ok() {}
    fcntl_setfl(writer.as_fd(), flags).unwrap();
    (reader, writer)
}
