//! PATCH of leases, in all kinds of patches.

use std::sync::OnceLock;

use serde_json::Value;
use tenure_lease::LeaseKey;

use super::{
    answer::Answer,
    call::Call,
    writes::{WriteOptions, check_name, check_uid, check_version, checked, settle_namespace, text},
};
use crate::{
    Cause, Failure,
    errors::{self, Options},
    media::{self, BodyFormat},
    object::{self, FieldValidation, Parsed},
    ownership,
    patch::{self, PatchKind},
    store::Store,
    validate,
    write::Write,
};

impl<S: Store> Call<S> {
    /// Patches a lease. Server-side apply creates it if it does not exist.
    pub(super) async fn patch(&self, key: &LeaseKey) -> Result<Answer, Failure> {
        let (force, manager) = (self.query.is_on("force"), self.query.get("fieldManager"));
        let kind = media::patch_kind(self.header("content-type"), force)?;
        if matches!(kind, PatchKind::Apply { .. }) {
            let options = self.write_options(Options::Patch, ownership::applying_manager(manager)?)?;
            return self.apply(key, kind, force, &options).await;
        }
        if force {
            let message = "Forbidden: may not be specified for non-apply patch".to_owned();
            let cause = Cause { reason: "FieldValueForbidden", message, field: "force".to_owned() };
            return Err(Options::Patch.invalid(&[cause]));
        }
        let options = self.write_options(Options::Patch, self.manager(Options::Patch)?)?;
        let document = object::read(&self.body, BodyFormat::Json).map_err(errors::bad_request)?;
        let warnings = OnceLock::new();
        let write = self.write_of_patch(key, &document.value, options.dry_run);
        let written = write.replace(|present| {
            let present = present.ok_or_else(|| errors::not_found(&key.name))?;
            let patched = patch::apply(kind, present, &document.value)?;
            let mut after = readable(kind, &document.value, patched, options.validation)?;
            check_name(&after.object, key)?;
            settle_namespace(&mut after.object, &key.namespace)?;
            check_version(key, present, &after.object)?;
            // They are the same each time.
            let _ = warnings.set(after.warnings);
            checked(Some(present), after.object, &options)
        });
        let written = Answer::written(written.await?);
        Ok(written.with_warnings(document.warnings).with_warnings(warnings.into_inner().unwrap_or_default()))
    }

    /// Returns the write of a patch, which is blind unless it has a condition on the version or on the holder.
    fn write_of_patch<'a>(&'a self, key: &'a LeaseKey, patch: &Value, dry_run: bool) -> Write<'a, S> {
        let is_condition = |step: &Value| {
            step["path"] == "/metadata/resourceVersion"
                || (step["op"] == "test" && step["path"] == "/spec/holderIdentity")
        };
        let has_condition = match patch {
            Value::Array(steps) => steps.iter().any(is_condition),
            object => !text(object, "resourceVersion").is_empty(),
        };
        Write { blind: (!has_condition).then_some(&self.turns), ..self.write("patch", key, dry_run) }
    }

    /// Applies a configuration: the fields in it belong to its manager from then on.
    async fn apply(
        &self,
        key: &LeaseKey,
        kind: PatchKind,
        force: bool,
        options: &WriteOptions,
    ) -> Result<Answer, Failure> {
        // A JSON text is YAML, too, and is read faster.
        let document = object::read(&self.body, BodyFormat::Json)
            .or_else(|_| object::read(&self.body, BodyFormat::Yaml))
            .map_err(errors::bad_request)?;
        let configuration = &document.value;
        let write = self.write_of_patch(key, configuration, options.dry_run);
        let written = write.replace(|present| {
            let applied = ownership::apply(present, configuration, &options.manager, force, &options.now)?;
            // Unknown fields were refused before.
            let mut after = readable(kind, configuration, applied, FieldValidation::Ignore)?.object;
            check_name(&after, key)?;
            settle_namespace(&mut after, &key.namespace)?;
            check_uid(key, present, configuration)?;
            match present {
                Some(present) => {
                    if !text(configuration, "resourceVersion").is_empty() {
                        check_version(key, present, configuration)?;
                    }
                    super::writes::keep_server_fields(present, &mut after);
                    validate::update(present, &after)?;
                }
                None => validate::create(&after)?,
            }
            Ok(after)
        });
        Ok(Answer::written(written.await?).with_warnings(document.warnings))
    }
}

/// Reads the result of a patch as a lease.
fn readable(kind: PatchKind, patch: &Value, patched: Value, validation: FieldValidation) -> Result<Parsed, Failure> {
    let refused = |reason: String| patch::undecodable(kind, patch, &patched, &errors::bad_request(reason));
    let mut read = object::decode(patched.clone()).map_err(refused)?;
    match validation {
        FieldValidation::Strict if !read.warnings.is_empty() => {
            return Err(refused(format!("strict decoding error: {}", read.warnings.join(", "))));
        }
        FieldValidation::Ignore => read.warnings.clear(),
        FieldValidation::Strict | FieldValidation::Warn => {}
    }
    Ok(read)
}
