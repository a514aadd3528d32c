//! Decides which logins are outdated, and lists them.
//!
//! **Invariant:** a row shows no password, and no username either, because some registries take a
//! token as the username.

use super::Holder;
use super::login::Login;
use crate::output::Table;

/// The logins that all others are compared with.
pub(crate) struct Search<'a> {
    pub current: Vec<&'a Login>,
    /// The user of the old password, if that differs from the current user.
    pub former_user: Option<&'a str>,
    /// The logins that a rotation replaces, or has replaced.
    pub old: Vec<&'a Login>,
}

/// How an outdated login relates to the current one.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Finding {
    /// It has the password that a rotation replaces. The username may differ, because some
    /// registries ignore that of a token.
    OldPassword,
    SameUser,
    /// It is another account's login for the same registry.
    OtherUser,
}

/// An outdated login of a secret in Pi, or of a Secret in Kubernetes.
pub(crate) struct Row<'a, T> {
    pub holder: &'a T,
    pub login: &'a Login,
    pub finding: Finding,
}

impl Finding {
    /// The text in the column `LOGIN`.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Finding::OldPassword => "old password",
            Finding::SameUser => "same user",
            Finding::OtherUser => "other user",
        }
    }
}

impl Search<'_> {
    /// How `login` is outdated. Returns `None` if it equals a current login, or if it is unrelated:
    /// it belongs to another user, is for another registry, and lacks the old password.
    pub(crate) fn judge(&self, login: &Login) -> Option<Finding> {
        let known = self.current.iter().chain(&self.old);
        let mut users = known.map(|it| it.username.as_str()).chain(self.former_user);
        let has_old = |login: &Login| self.old.iter().any(|old| login.has_password_of(old));

        // A login with the new password can still have the old one as its token.
        if self.current.iter().any(|current| current.equals(login) && (has_old(current) || !has_old(login))) {
            None
        } else if has_old(login) {
            Some(Finding::OldPassword)
        } else if users.any(|user| user == login.username) {
            Some(Finding::SameUser)
        } else {
            self.current.iter().any(|it| login.serves_registry_of(it)).then_some(Finding::OtherUser)
        }
    }

    /// A row for each outdated login of the holders.
    pub(crate) fn rows<'a, T>(&self, holders: &'a [T], logins: fn(&T) -> &[Login]) -> Vec<Row<'a, T>> {
        let all = holders.iter().flat_map(|holder| logins(holder).iter().map(move |login| (holder, login)));
        all.filter_map(|(holder, login)| Some(Row { holder, login, finding: self.judge(login)? })).collect()
    }
}

/// The table of outdated logins in Pi. It is empty if there are no rows.
pub(crate) fn table(rows: &[Row<'_, Holder>]) -> String {
    Table::new(rows)
        .column("REGION", |row| &row.holder.region)
        .column("NAMESPACE", |row| &row.holder.id.namespace)
        .column("NAME", |row| &row.holder.id.name)
        .column("REGISTRY", |row| &row.login.shown)
        .column("LOGIN", |row| row.finding.text())
        .render_rows(false)
}
