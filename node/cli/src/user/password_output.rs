//! Sends an edit that may set a generated password, and prints its result.

use super::password::Password;
use crate::access_client::{change_item, edit, may_have_applied, report, warn_of_unconfirmed};
use crate::layout::Part::Line;
use crate::layout::{Layout, Style};
use crate::output::{self, Format};
use flotilla_access::{Applied, Edit};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use serde_json::{Value, json};

/// The output of a command that may generate a password. If it does, standard output gets nothing but that
/// password, so that a script can capture it.
pub(crate) struct PasswordOutput<'a> {
    /// `user` or `tenant`, which is both the name of the command and the field of the result that holds `name`.
    noun: &'static str,
    name: &'a str,
    pub(crate) generated: Option<String>,
    format: Format,
}

impl<'a> PasswordOutput<'a> {
    /// Creates the output of the command `noun` for the user or the tenant with this `name`.
    pub(crate) fn new(
        noun: &'static str,
        name: &'a str,
        password: Option<Password>,
        format: Format,
    ) -> PasswordOutput<'a> {
        PasswordOutput {
            noun,
            name,
            generated: password.and_then(|password| password.generated),
            format,
        }
    }

    /// Applies `change`. If the outcome is unknown, it prints the generated password, which may be valid now.
    pub(crate) async fn submit(&self, client: &Client, change: Edit) -> Result<Applied, Failure> {
        let outcome = edit(client, change).await;
        let Err(failure) = &outcome else { return outcome };
        let Some(password) = &self.generated else {
            return outcome;
        };
        if !may_have_applied(failure) {
            return outcome;
        }
        let PasswordOutput { noun, name, .. } = *self;
        let item = json!({ noun: name, "password": password, "changed": null });
        self.format.print("AccessChangeList", item, &[Line("{password}")]);
        Err(failure.clone().hint(format!(
            "keep the password on standard output; when the cluster is healthy, check with `flotilla {noun} show {name}`"
        )))
    }

    /// Prints the result. Fails if a generated password was stored, but could not be written.
    pub(crate) fn report(&self, applied: &Applied, layout: Layout) -> Result<(), Failure> {
        self.report_with(applied, json!({}), layout)
    }

    /// Prints the result as [`PasswordOutput::report`] does, with the further fields of the object `details`.
    pub(crate) fn report_with(
        &self,
        applied: &Applied,
        mut details: Value,
        layout: Layout,
    ) -> Result<(), Failure> {
        let password = self.generated.as_ref().filter(|_| applied.count > 0);
        details[self.noun] = json!(self.name);
        details["password"] = json!(password);
        if self.format == Format::Json {
            report(applied, details, layout, self.format);
        } else {
            self.describe(&Style::from(self.format).render(&change_item(applied, details), layout));
            password.into_iter().for_each(|password| output::print(password));
            warn_of_unconfirmed(applied);
        }
        if password.is_some() && output::ended().is_some() {
            let message = "the password was stored, but could not be written to standard output";
            let hint = format!(
                "generate another one with `flotilla {} rotate {}`",
                self.noun, self.name
            );
            return Err(Failure::new(Code::Failed, message).hint(hint));
        }
        Ok(())
    }

    /// Prints `text` on the stream that the password leaves free.
    pub(super) fn describe(&self, text: &str) {
        match self.generated {
            Some(_) => output::remark(text),
            None => output::print(text),
        }
    }
}
