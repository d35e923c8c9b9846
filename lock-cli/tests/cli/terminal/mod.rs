//! Interactive commands, at a terminal and under a shell with job control.

#[cfg(all(target_os = "linux", not(polylock_portable)))]
mod situations;

use std::{
    fs::File,
    io::{Read, Write},
    os::fd::AsFd,
    process::Command,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags},
    io::dup,
    process::{Signal, kill_process_group},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
};

use crate::support::{Process, TestDir, hold, is_stopped, pid_in, until};

#[test]
fn a_command_reads_the_terminal_and_the_shell_has_it_back_afterwards() {
    let mut shell = Shell::start();
    shell.types("polylock run n -- sh -c 'echo run''ning; cat'\n");
    // Wait until COMMAND runs, because input that is typed earlier is not echoed.
    shell.shows("running\r\n");
    shell.types("first line\n");
    // The line appears twice: the terminal echoes it, and cat prints it.
    shell.shows("first line\r\nfirst line\r\n");
    shell.types("\x04");
    shell.types("echo code:$?\n");
    shell.shows("code:0");
}

#[test]
fn a_job_that_is_skipped_says_so_in_a_terminal() {
    let mut shell = Shell::start();
    shell.types("for run in 1 2; do polylock run n --once v1 --label me true; done\n");
    shell.shows("\"n\" is skipped: already done by me, ");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_command_at_a_terminal_is_in_its_foreground_from_the_start() {
    let mut shell = Shell::start();
    let script = "read pid name state parent group session line foreground rest < /proc/self/stat; \
                  [ $group = $foreground ] && echo in fro''nt || echo be''hind";
    shell.types(&format!("polylock run n -- sh -c '{script}'; echo code:$?\n"));
    shell.shows("code:0");
    assert!(shell.screen().contains("in front\r\n"), "{}", shell.screen());
}

#[test]
fn control_c_ends_command_and_leaves_the_shell() {
    let mut shell = Shell::start();
    // Without `exec`, the signal can arrive while sh is starting the child, and sh then treats the child's exit as
    // normal.
    shell.types("polylock run n -- sh -c 'echo run''ning; exec sleep 30'\n");
    shell.shows("running\r\n");
    shell.types("\x03");
    // Wait for the prompt, because the signal may discard earlier input.
    shell.prompts();
    shell.types("echo code:$?\n");
    shell.shows("code:130");
}

#[test]
fn control_c_ends_a_script_too() {
    let mut shell = Shell::start();
    let script = "polylock run n -v -- sh -c 'echo running; exec sleep 30'\necho went on\n";
    std::fs::write(shell.dir.path("script"), script).unwrap();
    shell.types("bash script\n");
    shell.shows("running\r\n");
    shell.types("\x03");
    shell.prompts();
    let holder = hold(&shell.dir);
    shell.types("bash script\n");
    shell.shows("waiting");
    shell.types("\x03");
    shell.waits_for("a second ^C and a prompt", |screen| {
        screen.matches("^C").count() == 2 && screen.ends_with("$ ")
    });
    assert!(!shell.screen().contains("went on"), "{}", shell.screen());
    drop(holder);
}

#[test]
fn control_z_stops_the_job_and_fg_continues_it_under_the_lock() {
    let mut shell = Shell::start();
    // Use `exec`, because a child could still read our input after the shell has seen COMMAND stop.
    shell.types("polylock run n -- sh -c 'echo run''ning; exec cat'\n");
    shell.suspends_cat();
    shell.types("polylock run n --no-wait -- true; echo code:$?\n");
    shell.shows("code:75");
    shell.resumes_cat();
    shell.types("\x04");
    shell.types("echo last:$?\n");
    shell.shows("last:0");
}

#[test]
fn a_job_that_is_stopped_for_longer_than_its_lease_is_ended_before_another_starts() {
    let mut shell = Shell::start();
    shell.types("polylock run n --ttl 3s --grace 6s -- sh -c 'echo $$ > pid; echo run''ning; exec cat'\n");
    shell.suspends_cat();
    shell.types("polylock run n -- sh -c 'kill -0 $(cat pid) || echo an''other'\n");
    shell.shows("another");
    shell.types("fg\n");
    shell.shows("was lost");
    shell.types("echo code:$?\n");
    shell.shows("code:79");
}

/// Tools such as cpulimit stop and continue only COMMAND.
#[test]
fn a_job_whose_command_alone_is_stopped_and_continued_keeps_its_lock() {
    let mut shell = Shell::start();
    shell.types("polylock run n --ttl 4s -- sh -c 'echo $$ > pid; until [ -e enough ]; do sleep 0.1; done; echo who''le' &\n");
    let command = pid_in(&shell.dir.path("pid"));
    for pause in [0, 1, 10, 300] {
        kill_process_group(command, Signal::STOP).unwrap();
        thread::sleep(Duration::from_millis(pause));
        kill_process_group(command, Signal::CONT).unwrap();
        thread::sleep(Duration::from_millis(300));
    }
    // Wait for longer than the lease.
    thread::sleep(Duration::from_secs(6));
    std::fs::write(shell.dir.path("enough"), "").unwrap();
    shell.shows("whole\r\n");
}

#[test]
fn a_command_that_creates_a_process_group_keeps_the_terminal() {
    let mut shell = Shell::start();
    shell.types(
        "polylock run n -- timeout 60 sh -c 'echo $PPID > pid; read line; echo got:$line; exec sleep 30'\n",
    );
    shell.types("hello\n");
    shell.shows("got:hello");
    shell.types("\x1a");
    shell.shows("Stopped");
    shell.prompts();
    shell.types("fg\n");
    // Wait until COMMAND continues. By then, polylock has given it the terminal.
    let command = pid_in(&shell.dir.path("pid"));
    until("the job is continued", || !is_stopped(command));
    shell.types("\x03");
    shell.waits_for("a prompt after ^C", |screen| screen.ends_with("^C\r\n$ ") || screen.ends_with("^C$ "));
    shell.types("echo code:$?\n");
    shell.shows("code:1");
    shell.types("polylock run n --no-wait -- echo fr''ee\n");
    shell.shows("free");
}

#[test]
fn tostop_does_not_make_a_background_run_lose_its_lock() {
    let mut shell = Shell::start();
    shell.types("stty tostop; polylock run -vvv n --ttl 4s -- sh -c 'sleep 7; exit 9'; echo code:$?\n");
    shell.shows("code:9");
}

#[test]
fn a_terminal_with_stopped_output_does_not_delay_the_command() {
    let mut shell = Shell::start();
    shell.types("polylock run n -- sh -c 'echo run''ning; while ! [ -e enough ]; do sleep 0.01; done' &\n");
    shell.shows("running\r\n");
    shell.types("export TERM=xterm; polylock run n --ttl 3s -- touch started\n");
    shell.shows("waiting for \"n\"");
    // Ctrl-S stops the terminal's output.
    shell.types("\x13");
    std::fs::write(shell.dir.path("enough"), "").unwrap();
    until("COMMAND has run", || shell.dir.path("started").exists());
    shell.types("\x11");
    shell.types("echo code:$?\n");
    shell.shows("code:0");
}

#[test]
fn a_background_job_that_wants_the_terminal_is_stopped_and_gets_it_with_fg() {
    let mut shell = Shell::start();
    shell.types("polylock run n -- cat &\n");
    shell.types("\n");
    until("the job is stopped", || {
        shell.types("jobs\n");
        thread::sleep(Duration::from_millis(50));
        shell.screen().contains("Stopped")
    });
    shell.resumes_cat();
    shell.types("\x04");
    shell.types("echo code:$?\n");
    shell.shows("code:0");
}

#[test]
fn the_rest_of_a_pipeline_keeps_the_terminal() {
    let mut shell = Shell::start();
    // The reader after the pipe asks the user, as a pager does.
    shell.types("polylock run n -- echo data | (read data; read answer < /dev/tty; echo $data+$answer)\n");
    shell.types("yes\n");
    shell.shows("data+yes");
    // A command in a pipeline gets the terminal when it asks for it.
    shell.types("polylock run n -- sh -c 'read answer < /dev/tty; echo [$answer]' | cat\n");
    shell.types("mine\n");
    shell.shows("[mine]");
    shell.types("echo code:$?\n");
    shell.shows("code:0");
}

#[test]
fn a_spinner_shows_that_a_run_waits_and_goes_away() {
    let mut shell = Shell::start();
    shell.types("polylock run n -- sh -c 'echo run''ning; while ! [ -e enough ]; do sleep 0.01; done' &\n");
    shell.shows("running\r\n");
    shell.types("export TERM=xterm; polylock run n -- echo fol''lowed\n");
    shell.shows("waiting for \"n\"");
    std::fs::write(shell.dir.path("enough"), "").unwrap();
    // The line is cleared before COMMAND writes.
    shell.shows("\x1b[2Kfollowed\r\n");
}

#[test]
fn closing_the_terminal_sends_hup_to_the_command() {
    let mut shell = Shell::start();
    shell.types("polylock run n -- sh -c 'echo $$ > pid; echo run''ning; sleep 30'\n");
    shell.shows("running\r\n");
    let command = crate::support::pid_in(&shell.dir.path("pid"));
    let dir = std::mem::replace(&mut shell.dir, TestDir::new());
    drop(shell);
    until("COMMAND is gone", || !crate::support::runs(command));
    assert!(dir.run(&["n", "--", "true"]).status().unwrap().success());
}

/// A bash process with a terminal of its own.
struct Shell {
    keyboard: File,
    screen: Arc<Mutex<String>>,
    dir: TestDir,
    #[cfg_attr(
        any(not(target_os = "linux"), polylock_portable),
        expect(dead_code, reason = "it ends bash when dropped")
    )]
    process: Process,
}

impl Shell {
    fn start() -> Self {
        let dir = TestDir::new();
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let path = ptsname(&terminal, Vec::new()).unwrap();
        let line = rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY, Mode::empty()).unwrap();
        let line = || dup(line.as_fd()).unwrap();

        let mut bash = Command::new("setsid");
        bash.args(["--ctty", "bash", "--norc", "--noprofile", "-i"]);
        bash.env("PS1", "$ ").env("TERM", "dumb").env("POLYLOCK_URL", dir.url());
        bash.env("HISTFILE", "").env("INPUTRC", "/dev/null");
        let folder = std::path::Path::new(env!("CARGO_BIN_EXE_polylock")).parent().unwrap();
        let path = std::env::var("PATH").unwrap();
        bash.env("PATH", format!("{}:{path}", folder.display())).current_dir(dir.path(""));
        let process = Process::at(bash.stdin(line()).stdout(line()).stderr(line()));

        let mut output = File::from(dup(&terminal).unwrap());
        let screen = Arc::<Mutex<String>>::default();
        let shown = screen.clone();
        thread::spawn(move || {
            let mut piece = [0; 1024];
            // The read fails when the last process at the terminal is gone.
            while let Ok(length @ 1..) = output.read(&mut piece) {
                shown.lock().unwrap().push_str(&String::from_utf8_lossy(&piece[..length]));
            }
        });
        let mut shell = Self { keyboard: terminal.into(), screen, dir, process };
        shell.shows("$ ");
        shell
    }

    fn types(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    fn screen(&self) -> String {
        self.screen.lock().unwrap().clone()
    }

    /// Waits until the text is shown.
    fn shows(&mut self, what: &str) {
        self.waits_for(what, |screen| screen.contains(what));
    }

    /// Waits until bash asks for the next command.
    fn prompts(&mut self) {
        self.waits_for("a prompt", |screen| screen.ends_with("$ "));
    }

    /// Checks that a `cat` which has just been started reads the terminal, and then stops it with Ctrl-Z.
    fn suspends_cat(&mut self) {
        // Wait until COMMAND runs, because input that is typed earlier is not echoed.
        self.shows("running\r\n");
        self.types("one\n");
        self.shows("one\r\none\r\n");
        self.types("\x1a");
        self.shows("Stopped");
        // Wait for the prompt, because the signal may discard earlier input.
        self.prompts();
    }

    /// Brings `cat` to the foreground, and waits until it copies a line.
    ///
    /// An end of file that is typed earlier can get lost while bash changes the terminal's mode.
    fn resumes_cat(&mut self) {
        let before = self.screen().len();
        self.types("fg\n");
        // bash prints the job's command once it has left the line editor. Unlike a status line, it begins a line.
        let is_resumed = |screen: &str| {
            screen[before..]
                .split_inclusive('\n')
                .any(|line| line.starts_with("polylock run") && line.ends_with('\n'))
        };
        self.waits_for("the resumed command", is_resumed);
        self.types("again\n");
        self.shows("again\r\nagain\r\n");
    }

    fn waits_for(&mut self, what: &str, shown: impl Fn(&str) -> bool) {
        let start = std::time::Instant::now();
        while !shown(&self.screen()) {
            assert!(start.elapsed() < crate::support::TIMEOUT, "{what:?} is not shown in\n{}", self.screen());
            thread::sleep(Duration::from_millis(10));
        }
    }
}
