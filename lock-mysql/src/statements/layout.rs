use crate::statements::table::Table;

/// What the statements expect of one table.
#[derive(Debug)]
pub(crate) struct Layout {
    /// The suffix of the table's name, such as `_queue`. It is empty for the table of locks.
    pub(crate) suffix: &'static str,
    /// The columns of the primary key.
    pub(crate) key: &'static str,
    pub(crate) columns: &'static str,
    /// The name and the columns of a secondary index that the statements force.
    pub(crate) index: Option<(&'static str, &'static str)>,
    /// Sorts duplicate rows so that the one to keep comes first.
    pub(crate) newest_first: &'static str,
}

pub(crate) const LOCKS: &Layout = &Layout {
    suffix: "",
    key: "name",
    columns: "name,owner,label,fence,deadline,waiting,version,used,nonce,called",
    index: None,
    newest_first: "fence DESC",
};

pub(crate) const QUEUES: &Layout = &Layout {
    suffix: "_queue",
    key: "name,owner",
    columns: "name,owner,label,ticket,deadline,nonce",
    index: Some(("turn", "name, ticket")),
    newest_first: "deadline DESC",
};

pub(crate) const SHARES: &Layout = &Layout {
    suffix: "_share",
    key: "name,owner",
    columns: "name,owner,shares,label,token,deadline,evicted,nonce",
    index: None,
    newest_first: "deadline DESC",
};

pub(crate) const RECORDS: &Layout = &Layout {
    suffix: "_record",
    key: "name,record_key",
    columns: "name,record_key,format,token,write_number,value,written",
    index: None,
    newest_first: "written DESC",
};

pub(crate) const FENCES: &Layout = &Layout {
    suffix: "_fence",
    key: "name",
    columns: "name,token,used",
    index: None,
    newest_first: "token DESC",
};

impl Layout {
    pub(crate) fn name(&self, table: &Table) -> String {
        [table.locks(), self.suffix].concat()
    }
}
