package dev.tenure;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.ReentrantLock;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** The credentials for TLS. Each new connection reads those in files again. A source is null if it is not set. */
final class TlsFiles {
    /** A monitor would pin a virtual thread while it reads the files. */
    private final ReentrantLock lock = new ReentrantLock();
    private final PemSource ca;
    private final PemSource cert;
    private final PemSource key;
    private final boolean hasToken;

    /** The last good content of the files, from which the managers were made. */
    private byte[] caContent;
    private byte[][] identityContent;
    private TrustManager[] trust;
    private KeyManager[] identity = {};
    /** The context of the managers. A new one has no sessions, which would keep the identity that they began with. */
    private SSLContext context;

    /** Reads the files, and fails if one cannot be used. Without a file for the key, it is beside the certificate. */
    TlsFiles(PemSource ca, PemSource cert, PemSource key, boolean hasToken)
            throws IOException, GeneralSecurityException {
        this.ca = ca;
        this.cert = cert;
        this.key = key == null ? cert : key;
        this.hasToken = hasToken;
        loadAuthorities();
        loadIdentity();
        context = newContext();
    }

    /** Uses a context of the application for all connections. */
    TlsFiles(SSLContext context) {
        ca = null;
        cert = null;
        key = null;
        hasToken = false;
        this.context = context;
    }

    boolean hasCertificate() {
        return cert != null;
    }

    /** Returns the context of a new connection. A file that cannot be used, as during a renewal, counts as before. */
    SSLContext context(Warnings warnings) throws GeneralSecurityException {
        lock.lock();
        try {
            boolean changed = reload(this::loadAuthorities, "the last good CA certificates stay in use", warnings);
            changed |= reload(this::loadIdentity, "the last good certificate and key stay in use", warnings);
            context = changed ? newContext() : context;
            return context;
        } finally {
            lock.unlock();
        }
    }

    private static boolean reload(Callable<Boolean> load, String warning, Warnings warnings) {
        try {
            return load.call();
        } catch (Exception error) {
            warnings.warn(warning, error);
            return false;
        }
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
        byte[] content = ca == null ? null : ca.read("caFile");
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
        byte[][] content = {cert.read("the certificate"), key.read("the key")};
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
