use lock_core::backend::Claim;
use lock_sql::lease_in_microseconds;

use crate::{
    sql_text::{for_primary, hex, hex_list, on_one_line, with_literals},
    statements::{Dialect, layout::LOCKS, table::Table, table_check},
};

/// Builds the statements for a batch of exclusive claims with the same lease, from the files in `statements/batches/`.
///
/// No statement waits for a locked row. Each statement commits by itself, so a client that freezes or loses its network
/// cannot keep a row locked. Matching names and owners in two separate lists is safe, because each owner belongs to
/// only one lock.
#[derive(Debug)]
pub(crate) struct BatchStatements {
    dialect: Dialect,
    update: String,
    acquire: String,
    release: String,
    renew: String,
    create: String,
    tokens: String,
    holders: String,
}

impl BatchStatements {
    pub(crate) fn new(table: &Table, dialect: Dialect) -> Self {
        let text = |file: &str| table.rename_in(&on_one_line(file));
        Self {
            dialect,
            update: text(match dialect {
                Dialect::MariaDb => include_str!("mariadb/update_batch.sql"),
                Dialect::MySql => include_str!("mysql/update_batch.sql"),
            }),
            acquire: text(include_str!("batches/acquire.sql")),
            release: text(include_str!("batches/release.sql")),
            renew: text(include_str!("batches/renew.sql")),
            create: table_check::complete_on_mariadb(table, LOCKS)
                + "; "
                + &text(include_str!("mariadb/create_batch.sql")),
            tokens: text(include_str!("batches/tokens.sql")),
            holders: for_primary(text(include_str!("batches/holders.sql"))),
        }
    }

    /// Returns SQL that acquires locks with the same label, and then selects the owner, token and name of each lock
    /// that has a row.
    pub(crate) fn acquire(&self, claims: &[Claim]) -> String {
        let (names, label) = (names(claims), hex(&*claims[0].label));
        let change = with_literals(&self.acquire, &[&names, &owners(claims), &label, &lease(claims)]).0;
        self.update(claims, &names, &change) + "; " + &with_literals(&self.tokens, &[&names]).0
    }

    /// Like [`acquire`](Self::acquire), but for locks that have no row. Returns `None` on MySQL, which cannot insert a
    /// row without waiting for other transactions, so each claim must send its own request.
    pub(crate) fn acquire_new(&self, claims: &[Claim]) -> Option<String> {
        (self.dialect == Dialect::MariaDb && !claims.is_empty()).then(|| {
            let row =
                |claim: &Claim| format!("({}, {})", hex(claim.name.as_str()), hex(claim.owner.as_bytes()));
            let rows = claims.iter().map(row).collect::<Vec<_>>().join(", ");
            let create = with_literals(&self.create, &[&rows, &hex(&*claims[0].label), &lease(claims)]).0;
            create + "; " + &with_literals(&self.tokens, &[&names(claims)]).0
        })
    }

    /// Returns SQL that selects the [holders](Self::holders), and then releases their locks.
    pub(crate) fn release(&self, claims: &[Claim]) -> String {
        let (names, owners) = (names(claims), owners(claims));
        let change = with_literals(&self.release, &[&owners]).0;
        with_literals(&self.holders, &[&names, &owners]).0 + "; " + &self.update(claims, &names, &change)
    }

    /// Returns SQL that selects the owners of the claims that hold their locks.
    pub(crate) fn holders(&self, claims: &[Claim]) -> String {
        with_literals(&self.holders, &[&names(claims), &owners(claims)]).0
    }

    pub(crate) fn renew(&self, claims: &[Claim]) -> String {
        self.update(claims, &names(claims), &with_literals(&self.renew, &[&lease(claims), &owners(claims)]).0)
    }

    /// Wraps a `SET … WHERE …` clause in an `UPDATE` of the rows of these claims.
    fn update(&self, claims: &[Claim], names: &str, change: &str) -> String {
        match self.dialect {
            Dialect::MariaDb => with_literals(&self.update, &[change, names]).0,
            Dialect::MySql => with_literals(&self.update, &[names, &claims.len().to_string(), change]).0,
        }
    }
}

fn names(claims: &[Claim]) -> String {
    hex_list(claims.iter().map(|claim| claim.name.as_str()))
}

fn owners(claims: &[Claim]) -> String {
    hex_list(claims.iter().map(|claim| claim.owner.as_bytes()))
}

fn lease(claims: &[Claim]) -> String {
    lease_in_microseconds(claims[0].lease).to_string()
}
