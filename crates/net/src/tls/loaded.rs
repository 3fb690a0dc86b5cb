//! A program's TLS files as read at one time, checked and turned into rustls's configurations.

use std::path::PathBuf;
use std::sync::Arc;

use redoubt_wire::secret::Secret;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme, SupportedProtocolVersion};

use super::certificate::{self, Certificate, now, weakness};
use super::files::{File, Fingerprint, entries};
use super::resumption::{Cache, Tickets};
use super::verify::{Trusted, Verifier};
use super::{AuthClients, Purpose, Settings, SetupError, ciphers, failure, keys};

/// A program's TLS files as they were when they were read.
#[derive(Debug)]
pub(super) struct Loaded {
    pub settings: Settings,
    pub purpose: Purpose,
    pub fingerprint: Fingerprint,
    /// The configurations of listeners; absent in a program that only dials.
    #[cfg_attr(not(feature = "tokio"), expect(dead_code))]
    pub for_clients: Option<Arc<ServerConfig>>,
    #[cfg_attr(not(feature = "tokio"), expect(dead_code))]
    pub for_members: Option<Arc<ServerConfig>>,
    pub outgoing: Arc<ClientConfig>,
    pub server_name: Option<ServerName<'static>>,
    /// The reason why members that trust the same authorities would refuse this program's certificate. They may trust
    /// others, so it is only a warning.
    pub doubt: Option<String>,
    shown: [Option<Shown>; 3],
}

/// A certificate that INFO shows, and whose expiry the log warns of.
#[derive(Clone, Debug)]
pub(super) struct Shown {
    pub certificate: Certificate,
    pub path: PathBuf,
}

/// A certificate with its key, which is presented to every peer.
#[derive(Debug)]
struct Identity {
    key: Arc<CertifiedKey>,
    shown: Shown,
}

impl Loaded {
    /// The certificates that this program shows, as a server and as a client.
    pub fn own_certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.shown[..2].iter().flatten().map(|shown| &shown.certificate)
    }

    pub fn read(settings: Settings, purpose: Purpose) -> Result<Loaded, SetupError> {
        // Take the fingerprint first, so that a file which changes while it is read is read again.
        let fingerprint = Fingerprint::of(&settings);
        let versions = ciphers::versions(&settings.protocols)?;
        let cipher_suites =
            [ciphers::tls13(&settings.ciphersuites)?, ciphers::tls12(&settings.ciphers)?].concat();
        // Put P-384 last: rustls would put it first, which makes a handshake ten times as expensive.
        let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but the other provider takes minutes to build"
        )]
        let provider = Arc::new(CryptoProvider { cipher_suites, kx_groups, ..ring::default_provider() });
        let mut own = Identity::read(
            ("tls-cert-file", &settings.cert_file),
            ("tls-key-file", &settings.key_file),
            &settings.key_file_pass,
        )?;
        let mut as_client = Identity::read(
            ("tls-client-cert-file", &settings.client_cert_file),
            ("tls-client-key-file", &settings.client_key_file),
            &settings.client_key_file_pass,
        )?;
        if own.is_none() && purpose != Purpose::Client {
            return Err(missing("tls-cert-file", "Name the PEM file of this host's certificate"));
        }
        let (trusted, first_to_expire) = read_authorities(&settings)?;
        for identity in [&mut own, &mut as_client].into_iter().flatten() {
            trusted.complete(&mut Arc::make_mut(&mut identity.key).cert);
        }
        let needs_authority = match purpose {
            Purpose::Client => !settings.insecure,
            Purpose::Server => settings.auth_clients != AuthClients::No,
            Purpose::Member => true,
        };
        if needs_authority && first_to_expire.is_none() {
            let fix = "Name the PEM file of the authority that signs the peers' certificates, or set tls-ca-cert-dir";
            return Err(missing("tls-ca-cert-file", fix));
        }
        let members = Verifier {
            trusted: Arc::new(trusted),
            algorithms: provider.signature_verification_algorithms,
            names: settings.expected_peer_name.clone(),
            allows_anonymous_clients: false,
            accepts_any_server: false,
        };
        let clients = (settings.auth_clients != AuthClients::No).then(|| Verifier {
            names: Vec::new(),
            allows_anonymous_clients: settings.auth_clients == AuthClients::Optional,
            ..members.clone()
        });
        let offer = Offer { settings: &settings, provider, versions };
        let (mut for_clients, mut for_members) = (None, None);
        if let Some(own) = own.as_ref().filter(|_| purpose != Purpose::Client) {
            offer.check_fits(own)?;
            for_clients = Some(offer.to_accept(own, clients, settings.session_caching)?);
            for_members = Some(offer.to_accept(own, Some(members.clone()), false)?);
        }
        let uses = [(&own, true, as_client.is_none()), (&as_client, false, true)];
        let doubt =
            uses.into_iter().filter(|_| purpose == Purpose::Member).find_map(|(identity, serves, dials)| {
                let Identity { key, shown } = identity.as_ref()?;
                let flaw = failure::of_certificate(&members.try_own(&key.cert, serves, dials).err()?);
                Some(format!(
                    "Members with this host's settings would refuse it: the certificate in {} {flaw}.",
                    shown.path.display()
                ))
            });
        let servers = Verifier { accepts_any_server: settings.insecure, ..members };
        let outgoing = offer.to_dial(as_client.as_ref().or(own.as_ref()), servers)?;
        let server_name = settings.server_name.clone().map(|name| {
            let why = format!("{name:?} is no host name. Correct it.");
            ServerName::try_from(name).map_err(|_| SetupError { directive: "sni", why })
        });
        let server_name = server_name.transpose()?;
        let shown = [own.map(|own| own.shown), as_client.map(|own| own.shown), first_to_expire];
        Ok(Loaded {
            settings,
            purpose,
            fingerprint,
            for_clients,
            for_members,
            outgoing,
            server_name,
            doubt,
            shown,
        })
    }

    /// The program's own certificate, that of its outgoing links, and the authority that expires first.
    pub fn shown(&self) -> [Option<&Shown>; 3] {
        self.shown.each_ref().map(Option::as_ref)
    }
}

fn missing(directive: &'static str, fix: &str) -> SetupError {
    SetupError { directive, why: format!("TLS needs it, and it is not set. {fix}.") }
}

impl Identity {
    /// Reads a certificate and its key, each given as its directive and that directive's value. Returns `None` if neither is set.
    fn read(
        certificate: (&'static str, &Option<PathBuf>),
        key: (&'static str, &Option<PathBuf>),
        passphrase: &Option<Secret>,
    ) -> Result<Option<Identity>, SetupError> {
        let (file, key_file) = match (certificate.1, key.1) {
            (None, None) => return Ok(None),
            (None, _) => return Err(missing(certificate.0, &format!("Name the certificate of {}", key.0))),
            (_, None) => return Err(missing(key.0, &format!("Name the key of {}", certificate.0))),
            (Some(path), Some(key_path)) => {
                (File { directive: certificate.0, path }, File { directive: key.0, path: key_path })
            }
        };
        let chain = file.certificates()?;
        let parsed: Vec<_> = chain.iter().filter_map(|der| certificate::parse(der)).collect();
        let holder = Certificate::of(&parsed[0]);
        if let Some(flaw) = weakness(&parsed[0]).or_else(|| holder.invalid_at(now())) {
            return Err(file.error(format!("holds a certificate that {flaw}")));
        }
        let key =
            ring::sign::any_supported_type(&keys::read(key_file, passphrase.as_ref())?).map_err(|_| {
                key_file.error(
                    "holds a key that cannot be used. Use RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519",
                )
            })?;
        let public = key.public_key();
        let certificate = file.path.display();
        match parsed.iter().position(|one| public.as_deref() == Some(one.public_key().raw)) {
            Some(0) => {}
            Some(_) => {
                return Err(file.error("starts with another certificate than the key's. Put the key's first"));
            }
            None => {
                return Err(key_file.error(format!(
                    "holds a key that does not fit the certificate in {certificate}. Name the two files that were issued together"
                )));
            }
        }
        let shown = Shown { certificate: holder, path: file.path.into() };
        Ok(Some(Identity { key: Arc::new(CertifiedKey::new(chain.clone(), key)), shown }))
    }
}

/// Reads the trusted certificates, and finds the one that expires first. Those that have expired are left out.
fn read_authorities(settings: &Settings) -> Result<(Trusted, Option<Shown>), SetupError> {
    let mut sources = Vec::new();
    if let Some(path) = &settings.ca_cert_file {
        let file = File { directive: "tls-ca-cert-file", path };
        sources.push((file, file.certificates()?));
    }
    if let Some(path) = &settings.ca_cert_dir {
        let folder = File { directive: "tls-ca-cert-dir", path };
        let paths =
            entries(path).map_err(|e| folder.error(format!("cannot be listed: {e}. Name a folder")))?;
        // Skip entries that are not certificates: a CA folder also holds keys, lists and subfolders.
        let found =
            paths.iter().filter_map(|path| File { directive: folder.directive, path }.certificates().ok());
        sources.push((folder, found.flatten().collect()));
    }
    let (mut trusted, mut first_to_expire) = (Trusted::default(), None::<Shown>);
    let mut complaint = None;
    for (source, certificates) in &sources {
        complaint
            .get_or_insert_with(|| source.error("holds no certificate. Put the authority's PEM file there"));
        for (der, parsed) in certificates.iter().filter_map(|der| Some((der, certificate::parse(der)?))) {
            let certificate = Certificate::of(&parsed);
            if let Some(flaw) = certificate.invalid_at(now()).filter(|_| certificate.not_after < now()) {
                complaint = Some(source.error(format!("holds only an authority that {flaw}")));
                continue;
            }
            trusted.add(der, &parsed);
            if first_to_expire
                .as_ref()
                .is_none_or(|first| certificate.not_after < first.certificate.not_after)
            {
                first_to_expire = Some(Shown { certificate, path: source.path.into() });
            }
        }
    }
    match complaint {
        Some(complaint) if first_to_expire.is_none() => Err(complaint),
        _ => Ok((trusted, first_to_expire)),
    }
}

/// The versions and ciphers that a program offers.
struct Offer<'a> {
    settings: &'a Settings,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Offer<'_> {
    /// Checks that some cipher works with the key. In TLS 1.2 each cipher is for one kind of key.
    fn check_fits(&self, own: &Identity) -> Result<(), SetupError> {
        let mut offered =
            self.provider.cipher_suites.iter().filter(|suite| self.versions.contains(&suite.version()));
        if offered.any(|suite| suite.usable_for_signature_algorithm(own.key.key.algorithm())) {
            return Ok(());
        }
        let why = format!(
            "None of its ciphers is for the kind of key in {}. Add one that is, or leave it empty.",
            own.shown.path.display()
        );
        Err(SetupError { directive: "tls-ciphers", why })
    }

    fn to_accept(
        &self,
        own: &Identity,
        verifier: Option<Verifier>,
        resumes: bool,
    ) -> Result<Arc<ServerConfig>, SetupError> {
        // Remove P-384: a rustls server insists on it if both sides have that group, whatever their order.
        let mut provider = CryptoProvider::clone(&self.provider);
        provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
        let builder = ServerConfig::builder_with_provider(Arc::new(provider));
        let builder = builder.with_protocol_versions(&self.versions).map_err(refused)?;
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(Arc::new(verifier)),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(Presented(Some(own.key.clone()))));
        config.ignore_client_order = self.settings.prefer_server_ciphers;
        config.send_tls13_tickets = usize::from(resumes);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        if resumes {
            let timeout_secs = self.settings.session_cache_timeout_secs;
            config.session_storage = Arc::new(Cache::new(self.settings.session_cache_size, timeout_secs));
            config.ticketer =
                Arc::new(Tickets { sealer: ring::Ticketer::new().map_err(refused)?, timeout_secs });
        }
        Ok(Arc::new(config))
    }

    fn to_dial(&self, own: Option<&Identity>, verifier: Verifier) -> Result<Arc<ClientConfig>, SetupError> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions).map_err(refused)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config =
            builder.with_client_cert_resolver(Arc::new(Presented(own.map(|own| own.key.clone()))));
        // Outgoing links do not resume sessions: they last long, and each new one should check the peer's certificate.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

fn refused(error: rustls::Error) -> SetupError {
    SetupError {
        directive: "tls-protocols",
        why: format!("{error}. Leave it and the lists of ciphers empty."),
    }
}

/// The certificate that every peer is shown. rustls's own ways to set one would parse it, and refuse version 1.
#[derive(Debug)]
struct Presented(Option<Arc<CertifiedKey>>);

impl ResolvesServerCert for Presented {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }
}

impl rustls::client::ResolvesClientCert for Presented {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }

    fn has_certs(&self) -> bool {
        self.0.is_some()
    }
}
