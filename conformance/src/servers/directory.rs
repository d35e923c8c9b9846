use std::{fs, io, net::SocketAddr, path::Path};

use super::{Scratch, scratch};
use crate::{Server, ServerAction};

/// A fresh directory that acts as the server for backends that keep locks in files.
#[derive(Debug)]
pub struct Directory {
    scheme: &'static str,
    root: Scratch,
}

impl Directory {
    /// Creates the directory, whose URL is `scheme://PATH`.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be created.
    pub fn new(scheme: &'static str) -> io::Result<Self> {
        Ok(Self { scheme, root: scratch()? })
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.root.path()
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
