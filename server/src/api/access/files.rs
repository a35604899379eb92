//! The policy, the tokens and the keys of issuers: read from files, checked, and replaced one by one.

use std::{path::Path, sync::Arc};

use super::{Access, jwt::Issuers, key_sets::KeySets, policy::Policy, tokens::Tokens};
use crate::{
    config::{ClientSecurity, KeySetSource},
    ports::{certificate_owner::CertificateOwner, tls::pem},
    storage::reload::{FileError, InFile as _, Reloadable, read_with, unless_missing},
};

/// The contents of the files, with what they mean.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) files: Files,
    pub(super) policy: Policy,
    pub(super) tokens: Tokens,
    pub(super) issuers: Issuers,
}

/// The contents of the files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    policy: Option<Arc<str>>,
    /// The user of the admin certificate.
    admin: Option<Arc<str>>,
    /// `None`: there is no tokens file.
    pub(super) tokens: Option<Arc<str>>,
    /// The key sets of the issuers. `None`: it has not been fetched yet.
    pub(super) key_sets: Vec<Option<Arc<str>>>,
}

// Files may have secrets by mistake.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

/// The content of one file.
#[derive(PartialEq)]
pub(crate) enum Part {
    Policy(Arc<str>),
    Admin(Option<Arc<str>>),
    Tokens(Option<Arc<str>>),
    /// The key set of the issuer with this index.
    KeySet(usize, Arc<str>),
}

/// Reads each file. A missing tokens file or admin certificate admits nobody, so it is no error.
fn read_parts(settings: &ClientSecurity) -> Vec<Result<Part, FileError>> {
    let read = |file: &Path| read_with(tenure_text::file::read, file).map(Arc::from);
    let policy = match &settings.policy {
        Some(file) => read(file).map(Part::Policy),
        None => read_admin(settings).map(Part::Admin),
    };
    let tokens = settings.tokens.iter().map(|file| unless_missing(read(file)).map(Part::Tokens));
    let key_sets = settings.jwt.iter().enumerate().filter_map(|(index, issuer)| {
        let KeySetSource::File(file) = &issuer.jwks else { return None };
        Some(read(file).map(|text| Part::KeySet(index, text)))
    });
    [policy].into_iter().chain(tokens).chain(key_sets).collect()
}

/// Returns the user of the admin certificate, if there is one.
fn read_admin(settings: &ClientSecurity) -> Result<Option<Arc<str>>, FileError> {
    let (Some(file), Some(tls)) = (&settings.admin_certificate, &settings.tls) else { return Ok(None) };
    let bytes = unless_missing(read_with(tenure_text::file::bytes, file))?.unwrap_or_default();
    // A certificate that names no user cannot call, so its own calls report the mistake.
    let owner = pem::certificates(&bytes, file).ok().and_then(|chain| CertificateOwner::of(&chain[0], tls).ok());
    Ok(if let Some(CertificateOwner::User(user)) = owner { Some(Arc::from(&*user)) } else { None })
}

impl Files {
    pub(super) fn read(settings: &ClientSecurity) -> Result<Self, FileError> {
        let none = Self { policy: None, admin: None, tokens: None, key_sets: vec![None; settings.jwt.len()] };
        read_parts(settings).into_iter().try_fold(none, |files, part| Ok(files.with(&part?)))
    }

    fn with(mut self, part: &Part) -> Self {
        match part {
            Part::Policy(text) => self.policy = Some(Arc::clone(text)),
            Part::Admin(user) => self.admin.clone_from(user),
            Part::Tokens(text) => self.tokens.clone_from(text),
            Part::KeySet(index, text) => self.key_sets[*index] = Some(Arc::clone(text)),
        }
        self
    }

    /// Returns the same files with the key sets that were fetched last.
    pub(super) fn with_fetched(mut self, fetched: &KeySets) -> Self {
        for (index, key_set) in self.key_sets.iter_mut().enumerate() {
            *key_set = fetched.text(index).or(key_set.take());
        }
        self
    }

    pub(super) fn load(self, settings: &ClientSecurity) -> Result<Loaded, FileError> {
        let policy = match (&settings.policy, &self.policy) {
            (Some(file), Some(text)) => Policy::parse(text, file).in_file(file)?,
            _ => Policy::built_in(self.admin.as_deref()),
        };
        let tokens = match (&settings.tokens, &self.tokens) {
            (Some(file), Some(text)) => Tokens::parse(text, file).in_file(file)?,
            _ => Tokens::default(),
        };
        let issuers = Issuers::new(settings.jwt.iter().zip(self.key_sets.iter().map(Option::as_deref)))?;
        Ok(Loaded { files: self, policy, tokens, issuers })
    }
}

impl Access {
    /// Puts changed files into use. Blocking.
    pub(super) fn change_files(&self, change: impl FnOnce(Files) -> Files) -> Result<(), FileError> {
        let _only_one = self.0.changing.lock();
        let present = self.loaded();
        let files = change(present.files.clone());
        if files != present.files {
            let loaded = files.load(&self.0.settings)?;
            loaded.issuers.warn_of_useless_key_sets();
            tracing::info!(policy = loaded.policy.digest, "reloaded the client access files");
            self.0.current.send_replace(Arc::new(loaded));
            self.warn_of_missing_tokens_file();
        }
        Ok(())
    }
}

impl Reloadable for Access {
    type Part = Part;

    fn read(&self) -> Vec<Result<Part, FileError>> {
        read_parts(&self.0.settings)
    }

    fn apply(&self, part: &Part) -> Result<(), FileError> {
        self.change_files(|files| files.with(part))
    }
}
