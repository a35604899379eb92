package dev.tenure;

import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** The files for TLS, which each new connection reads again. A path is null if there is no such file. */
final class TlsFiles {
    private final Path ca;
    private final Path cert;
    private final Path key;
    private final boolean hasToken;

    /** The last good content of the files, from which the managers were made. */
    private byte[] caContent;
    private byte[][] identityContent;
    private TrustManager[] trust;
    private KeyManager[] identity = {};
    /** The context of the managers. A new one has no sessions, which would keep the identity that they began with. */
    private SSLContext context;

    /** Reads the files, and fails if one cannot be used. Without a file for the key, it is beside the certificate. */
    TlsFiles(Path ca, Path cert, Path key, boolean hasToken) throws IOException, GeneralSecurityException {
        this.ca = ca;
        this.cert = cert;
        this.key = key == null ? cert : key;
        this.hasToken = hasToken;
        loadAuthorities();
        loadIdentity();
        context = newContext();
    }

    boolean hasCertificate() {
        return cert != null;
    }

    /** Returns the context of a new connection. A file that cannot be used, as during a renewal, counts as before. */
    synchronized SSLContext context(Warnings warnings) throws GeneralSecurityException {
        boolean changed = false;
        try {
            changed = loadAuthorities();
        } catch (IOException | GeneralSecurityException error) {
            warnings.warn("the last good authorities stay in use", error);
        }
        try {
            changed |= loadIdentity();
        } catch (IOException error) {
            warnings.warn("the last good certificate and key stay in use", error);
        }
        if (changed) {
            context = newContext();
        }
        return context;
    }

    private SSLContext newContext() throws GeneralSecurityException {
        if (ca == null && cert == null) {
            return SSLContext.getDefault();
        }
        var made = SSLContext.getInstance("TLS");
        made.init(identity, trust, null);
        return made;
    }

    /** Tells whether the authorities have changed. */
    private boolean loadAuthorities() throws IOException, GeneralSecurityException {
        byte[] content = ca == null ? null : TextFile.read("caFile", ca);
        if (Arrays.equals(content, caContent)) {
            return false;
        }
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        for (Certificate authority : Pem.certificates(ca, content)) {
            store.setCertificateEntry("ca-" + store.size(), authority);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        trust = factory.getTrustManagers();
        caContent = content;
        return true;
    }

    /** Tells whether the certificate has changed. */
    private boolean loadIdentity() throws IOException {
        if (cert == null) {
            return false;
        }
        byte[][] content = {TextFile.read("the certificate", cert), TextFile.read("the key", key)};
        if (Arrays.deepEquals(content, identityContent)) {
            return false;
        }
        var chain = Pem.certificates(cert, content[0]).stream().map(X509Certificate.class::cast).toList();
        var privateKey = Pem.key(key, content[1], chain.get(0).getPublicKey());
        identity = new KeyManager[] {new Identity(chain, privateKey, hasToken)};
        identityContent = content;
        return true;
    }
}
