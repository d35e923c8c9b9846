//! Checks that the kernel can load the program at a random address.

use std::{fs::File, io::Read, path::Path};

use crate::step::Result;

/// The ELF type of a position-independent executable. A program with a fixed address has `ET_EXEC`, which is 2.
const ET_DYN: u16 = 3;

/// Checks that the program is position-independent. A successful build is no proof, because rustc falls back to a fixed
/// address if the linker lacks `-static-pie`.
pub(super) fn check_position_independent(program: &Path) -> Result {
    let mut header = [0; 18];
    File::open(program)?.read_exact(&mut header)?;
    if !header.starts_with(b"\x7fELF") || !header.ends_with(&ET_DYN.to_ne_bytes()) {
        let advice = "check that the linker supports -static-pie";
        return Err(
            format!("{} is not a position-independent executable; {advice}", program.display()).into()
        );
    }
    eprintln!("=== a position-independent executable: ok");
    Ok(())
}

#[cfg(all(test, target_os = "linux", target_arch = "x86_64"))]
mod tests {
    use std::{
        env, fs,
        process::{self, Command},
    };

    use super::*;
    use crate::step::stdout_of;

    #[test]
    fn a_static_program_passes_unless_its_address_is_fixed() {
        let folder = env::temp_dir().join(format!("polylock-elf-{}", process::id()));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("empty.rs"), "fn main() {}").unwrap();
        let passes = [None, Some("-Crelocation-model=static")].map(|flag| {
            let mut rustc = Command::new("rustc");
            stdout_of(
                rustc.args(["empty.rs", "-Ctarget-feature=+crt-static"]).args(flag).current_dir(&folder),
            )
            .unwrap();
            check_position_independent(&folder.join("empty")).is_ok()
        });
        fs::remove_dir_all(folder).unwrap();
        assert_eq!(passes, [true, false]);
    }
}
