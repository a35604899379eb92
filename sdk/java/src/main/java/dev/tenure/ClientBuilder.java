package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** The settings of a client, made by {@link Client#builder}. Tokens and certificates need https URLs. */
public final class ClientBuilder {
    private static final String DEV_URLS = "http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423";

    private String urls = variable("TENURE_URLS").orElse(null);
    private boolean discovery;
    private boolean standbyConnection = true;
    private String namespace = "default";
    private Duration timeout = Duration.ofSeconds(10);
    private PemSource ca = fileOf("TENURE_CA");
    private PemSource cert = fileOf("TENURE_CERT");
    private PemSource key = fileOf("TENURE_KEY");
    private Callable<String> token;
    private SSLContext sslContext;
    /** The names of the options that the application has set. */
    private final Set<String> explicit = new HashSet<>();

    ClientBuilder() {
        variable("TENURE_TOKEN_FILE").map(Path::of).ifPresent(this::tokenFile);
        explicit.clear();
    }

    /** Ignores the variables TENURE_URLS, TENURE_CA, TENURE_CERT, TENURE_KEY, TENURE_TOKEN_FILE and TENURE_GUARD. */
    public ClientBuilder ignoreEnvironment() {
        explicit.add("ignoreEnvironment");
        urls = isSet("urls") ? urls : null;
        token = isSet("bearerToken", "tokenFile", "tokenSupplier") ? token : null;
        ignoreTlsVariables();
        return this;
    }

    private void ignoreTlsVariables() {
        ca = isSet("caFile", "caPem") ? ca : null;
        if (!isSet("certificate", "certificatePem")) {
            cert = null;
            key = null;
        }
    }

    /** Sets the HTTP addresses of the replicas. The default is TENURE_URLS, or else those of {@code tenured dev}. */
    public ClientBuilder urls(String... urls) {
        this.urls = String.join(",", urls);
        return note("urls", true);
    }

    /** Lets the client also use the replicas that the cluster advertises. The default is false. */
    public ClientBuilder discovery(boolean discovery) {
        this.discovery = discovery;
        return this;
    }

    /**
     * Sets whether a client that holds a lease keeps an idle connection to a second replica, so that a failover needs
     * no TLS handshake. It applies only to direct TLS connections. The default is true.
     */
    public ClientBuilder standbyConnection(boolean standbyConnection) {
        this.standbyConnection = standbyConnection;
        return this;
    }

    /** Sets the namespace of all calls. The default is "default". */
    public ClientBuilder namespace(String namespace) {
        this.namespace = namespace;
        return this;
    }

    /** Sets the time for which a call is repeated while no replica serves it. The default is 10 s. */
    public ClientBuilder timeout(Duration timeout) {
        this.timeout = timeout;
        return this;
    }

    /** Names the certificates of the cluster's authority. The default is TENURE_CA, or else those of the JVM. */
    public ClientBuilder caFile(Path ca) {
        this.ca = PemSource.ofFile(ca);
        return note("caFile", ca != null);
    }

    /** Sets the certificates of the cluster's authority as PEM text, instead of {@link #caFile}. */
    public ClientBuilder caPem(String certificates) {
        ca = PemSource.ofText("caPem", certificates);
        return note("caPem", true);
    }

    /**
     * Names the caller's certificate and key, in PEM form. The defaults are TENURE_CERT and TENURE_KEY. If the key is
     * null, it is in the file of the certificate. Each new connection reads them and the authority again.
     */
    public ClientBuilder certificate(Path cert, Path key) {
        this.cert = PemSource.ofFile(cert);
        this.key = PemSource.ofFile(key);
        return note("certificate", cert != null || key != null);
    }

    /**
     * Sets the caller's certificate and key as PEM text, instead of {@link #certificate}. If the key is null, it is in
     * the text of the certificate.
     */
    public ClientBuilder certificatePem(String cert, String key) {
        this.cert = PemSource.ofText("the certificate of certificatePem", cert);
        this.key = key == null ? null : PemSource.ofText("the key of certificatePem", key);
        return note("certificatePem", true);
    }

    /**
     * Sets the context of all TLS connections, instead of the options and variables for the authority and the
     * certificate. The client still verifies host names.
     */
    public ClientBuilder sslContext(SSLContext context) {
        sslContext = Arguments.required("sslContext", context);
        ignoreTlsVariables();
        return note("sslContext", true);
    }

    /** Sets the token that identifies the caller. */
    public ClientBuilder bearerToken(String token) {
        this.token = token::strip;
        return note("bearerToken", true);
    }

    /**
     * Sets a function that returns the bearer token. It runs on a thread of the SDK, when a request finds the last
     * token older than 5 s or rejected. While it is slow or fails, requests use the last token.
     */
    public ClientBuilder tokenSupplier(Callable<String> supplier) {
        token = Arguments.required("tokenSupplier", supplier);
        return note("tokenSupplier", true);
    }

    /**
     * Names a file with a bearer token, which is read for each request. The last token counts while the file cannot be
     * read or is empty. The default is TENURE_TOKEN_FILE.
     */
    public ClientBuilder tokenFile(Path file) {
        this.token = () -> TextFile.decode("tokenFile " + file, TextFile.read("tokenFile", file));
        return note("tokenFile", true);
    }

    /**
     * Makes the client, and sends nothing.
     *
     * @throws TenureException of the kind MISUSE if a URL or a credential is wrong, or two options conflict
     */
    public Client build() {
        long nanos = Durations.nanos("timeout", timeout, Clock.MILLISECOND);
        if (cert == null && key != null) {
            throw TenureException.misuse("a key needs its certificate: set certificate or TENURE_CERT");
        }
        checkConflicts();
        boolean needsTls = token != null || ca != null || cert != null || sslContext != null;
        List<Url> checked = Url.parseAll(urls == null ? DEV_URLS : urls, needsTls);
        var warnings = new Warnings();
        Callable<String> source = isSet("tokenSupplier") ? new TokenSupplier(token, warnings) : token;
        TlsFiles files = null;
        try {
            if (token != null && !isSet("tokenSupplier")) {
                token.call();
            }
            if (sslContext != null) {
                // This fails if the context is not initialised.
                sslContext.getSocketFactory();
                files = new TlsFiles(sslContext);
            } else if (checked.stream().anyMatch(Url::secure)) {
                files = new TlsFiles(ca, cert, key, token != null);
            }
        } catch (Exception error) {
            throw new TenureException(Kind.MISUSE, "the credentials cannot be used: " + error.getMessage(), error);
        }
        var transport = new Transport(checked, files, source, nanos, discovery, standbyConnection, warnings);
        if (urls == null && !isSet("ignoreEnvironment") && variable("TENURE_ENDPOINTS").isPresent()) {
            transport.warnings.warn("urls", "this client uses the addresses of tenured dev: TENURE_ENDPOINTS is set, "
                    + "but only the command line and the Rust SDK read it: set TENURE_URLS to the HTTP addresses of "
                    + "the replicas");
        }
        Optional<String> guard = isSet("ignoreEnvironment") ? Optional.empty() : variable("TENURE_GUARD");
        return new Client(transport, namespace, guard.isPresent() ? Guard.at(guard.get()) : null);
    }

    private ClientBuilder note(String option, boolean isSet) {
        if (isSet) {
            explicit.add(option);
        } else {
            explicit.remove(option);
        }
        return this;
    }

    private boolean isSet(String... options) {
        return Stream.of(options).anyMatch(explicit::contains);
    }

    private void checkConflicts() {
        checkConflict("caPem", "caFile");
        checkConflict("certificatePem", "certificate");
        checkConflict("tokenSupplier", "bearerToken", "tokenFile");
        checkConflict("sslContext", "caFile", "caPem", "certificate", "certificatePem");
    }

    private void checkConflict(String option, String... others) {
        for (String other : others) {
            if (isSet(option) && isSet(other)) {
                throw TenureException.misuse(option + " and " + other + " exclude each other: set only one of them");
            }
        }
    }

    private static PemSource fileOf(String variable) {
        return PemSource.ofFile(variable(variable).map(Path::of).orElse(null));
    }

    private static Optional<String> variable(String name) {
        return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
    }
}
