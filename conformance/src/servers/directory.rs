use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use super::{Scratch, scratch};
use crate::{Server, ServerAction};

/// A fresh directory that acts as the server for backends that keep locks in files.
#[derive(Debug)]
pub struct Directory {
    scheme: &'static str,
    path: PathBuf,
    _parent: Scratch,
}

impl Directory {
    /// Creates the directory, whose URL is `scheme://PATH`.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be created.
    pub fn new(scheme: &'static str) -> io::Result<Self> {
        // Use a subdirectory, because a scratch folder is locked with `flock`, and a backend may need that lock itself.
        let parent = scratch()?;
        let path = parent.path().join("locks");
        fs::create_dir(&path)?;
        Ok(Self { scheme, path, _parent: parent })
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Server for Directory {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        format!("{}://{}", self.scheme, self.path().display())
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::DeleteRecord(file) => fs::remove_file(file),
            ServerAction::LoseData => {
                for entry in fs::read_dir(self.path())? {
                    let path = entry?.path();
                    if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
                }
                Ok(())
            }
            _ => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                format!("a directory has no action {action:?}"),
            )),
        }
    }
}
