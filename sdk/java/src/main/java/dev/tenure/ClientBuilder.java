package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;

/** The settings of a client, made by {@link Client#builder}. Tokens and certificates need https URLs. */
public final class ClientBuilder {
    private static final String DEV_URLS = "http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423";

    private String urls = variable("TENURE_URLS").orElse(null);
    private boolean discovery;
    private String namespace = "default";
    private Duration timeout = Duration.ofSeconds(10);
    private Path ca = variable("TENURE_CA").map(Path::of).orElse(null);
    private Path cert = variable("TENURE_CERT").map(Path::of).orElse(null);
    private Path key = variable("TENURE_KEY").map(Path::of).orElse(null);
    private Callable<String> token;

    ClientBuilder() {
        variable("TENURE_TOKEN_FILE").map(Path::of).ifPresent(this::tokenFile);
    }

    /** Sets the HTTP addresses of the replicas. The default is TENURE_URLS, or else those of {@code tenured dev}. */
    public ClientBuilder urls(String... urls) {
        this.urls = String.join(",", urls);
        return this;
    }

    /** Lets the client also use the replicas that the cluster advertises. The default is false. */
    public ClientBuilder discovery(boolean discovery) {
        this.discovery = discovery;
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
        this.ca = ca;
        return this;
    }

    /**
     * Names the caller's certificate and key, in PEM form. The defaults are TENURE_CERT and TENURE_KEY. If the key is
     * null, it is in the file of the certificate. Each new connection reads them and the authority again.
     */
    public ClientBuilder certificate(Path cert, Path key) {
        this.cert = cert;
        this.key = key;
        return this;
    }

    /** Sets the token that identifies the caller. */
    public ClientBuilder bearerToken(String token) {
        this.token = token::strip;
        return this;
    }

    /**
     * Names a file with a bearer token, which is read for each request. The last token counts while the file cannot be
     * read or is empty. The default is TENURE_TOKEN_FILE.
     */
    public ClientBuilder tokenFile(Path file) {
        this.token = () -> TextFile.decode(TextFile.read("tokenFile", file));
        return this;
    }

    /**
     * Makes the client, and sends nothing.
     *
     * @throws TenureException of the kind MISUSE if a URL or a file is wrong
     */
    public Client build() {
        long nanos = Durations.nanos("timeout", timeout, Clock.MILLISECOND);
        if (cert == null && key != null) {
            throw TenureException.misuse("a key needs its certificate: set certificate or TENURE_CERT");
        }
        List<Url> checked = Url.parseAll(urls == null ? DEV_URLS : urls, token != null || ca != null || cert != null);
        TlsFiles files;
        try {
            if (token != null) {
                token.call();
            }
            files = checked.stream().anyMatch(Url::secure) ? new TlsFiles(ca, cert, key, token != null) : null;
        } catch (Exception error) {
            throw new TenureException(Kind.MISUSE, "the credentials cannot be used: " + error.getMessage(), error);
        }
        var transport = new Transport(checked, files, token, nanos, discovery);
        if (urls == null && variable("TENURE_ENDPOINTS").isPresent()) {
            transport.warnings.warn("urls", "this client uses the addresses of tenured dev: TENURE_ENDPOINTS is set, "
                    + "but only the command line and the Rust SDK read it: set TENURE_URLS to the HTTP addresses of "
                    + "the replicas");
        }
        return new Client(transport, namespace);
    }

    private static Optional<String> variable(String name) {
        return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
    }
}
