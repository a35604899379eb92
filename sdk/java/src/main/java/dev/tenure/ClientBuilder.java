package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Duration;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** The settings of a client, made by {@link Client#builder}. Tokens and certificates need https URLs. */
public final class ClientBuilder {
    private static final String DEV_URLS = "http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423";

    private String urls = variable("TENURE_URLS").orElse(DEV_URLS);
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

    /** Names the caller's certificate and PKCS #8 key, in PEM form. The defaults are TENURE_CERT and TENURE_KEY. */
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

    /** Names a file with a bearer token, which is read for each request. The default is TENURE_TOKEN_FILE. */
    public ClientBuilder tokenFile(Path file) {
        this.token = () -> Files.readString(file).strip();
        return this;
    }

    /**
     * Makes the client, and sends nothing.
     *
     * @throws TenureException of the kind MISUSE if a URL or a file is wrong
     */
    public Client build() {
        if (timeout.isNegative() || timeout.isZero()) {
            throw TenureException.misuse("timeout must be positive");
        }
        if ((cert == null) != (key == null)) {
            throw TenureException.misuse("a certificate and its key must be given together");
        }
        List<String> checked = Arrays.stream(urls.split(",", -1)).map(String::strip).map(this::checkUrl).toList();
        try {
            if (token != null) {
                token.call();
            }
            return new Client(new Transport(checked, tls(), token, timeout.toNanos()), namespace);
        } catch (Exception error) {
            throw new TenureException(Kind.MISUSE, "caFile, certificate or tokenFile cannot be used: " + error, error);
        }
    }

    private String checkUrl(String url) {
        if (!url.matches("https?://[A-Za-z0-9.:\\[\\]-]+(/\\S*)?")) {
            throw TenureException.misuse("the URL '" + url + "' must be http://host:port or https://host:port");
        }
        if ((token != null || ca != null || cert != null) && !url.startsWith("https:")) {
            throw TenureException.misuse("tokens and certificates need TLS: begin the URL '" + url + "' with https://");
        }
        return url.replaceAll("/+$", "");
    }

    private SSLContext tls() throws IOException, GeneralSecurityException {
        if (ca == null && cert == null) {
            return SSLContext.getDefault();
        }
        KeyStore authorities = ca == null ? null : emptyStore();
        if (ca != null) {
            for (Certificate authority : certificates(ca)) {
                authorities.setCertificateEntry("ca-" + authorities.size(), authority);
            }
        }
        KeyStore identity = emptyStore();
        if (cert != null) {
            Certificate[] chain = certificates(cert);
            var factory = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm());
            identity.setKeyEntry("caller", factory.generatePrivate(privateKey()), new char[0], chain);
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(authorities);
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(identity, new char[0]);
        var context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    private PKCS8EncodedKeySpec privateKey() throws IOException {
        var pem = Pattern.compile("BEGIN PRIVATE KEY-+([^-]+)").matcher(Files.readString(key));
        if (!pem.find()) {
            throw new IOException(key + " has no PKCS #8 key: convert it with openssl pkcs8 -topk8 -nocrypt");
        }
        return new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem.group(1)));
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    private static Certificate[] certificates(Path file) throws IOException, GeneralSecurityException {
        try (var input = Files.newInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificates(input).toArray(Certificate[]::new);
        }
    }

    private static Optional<String> variable(String name) {
        return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
    }
}
