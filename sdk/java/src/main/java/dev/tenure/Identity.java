package dev.tenure;

import java.net.Socket;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.X509Certificate;
import java.util.List;
import javax.net.ssl.X509ExtendedKeyManager;

/**
 * The certificate that a client shows. The managers of the JDK withhold one whose authority the replica does not list,
 * and the replica then asks for a certificate as if there were none.
 */
final class Identity extends X509ExtendedKeyManager {
    private static final String ALIAS = "caller";

    private final List<X509Certificate> chain;
    private final PrivateKey key;
    /** A flag that is set if a token identifies the caller where the certificate would be refused. */
    private final boolean optional;

    Identity(List<X509Certificate> chain, PrivateKey key, boolean optional) {
        this.chain = chain;
        this.key = key;
        this.optional = optional;
    }

    @Override
    public String chooseClientAlias(String[] keyTypes, Principal[] issuers, Socket socket) {
        boolean listed = issuers == null || issuers.length == 0
                || chain.stream().map(X509Certificate::getIssuerX500Principal).anyMatch(List.of(issuers)::contains);
        return (listed || !optional) && List.of(keyTypes).contains(key.getAlgorithm()) ? ALIAS : null;
    }

    @Override
    public String[] getClientAliases(String keyType, Principal[] issuers) {
        return chooseClientAlias(new String[] {keyType}, issuers, null) == null ? null : new String[] {ALIAS};
    }

    @Override
    public X509Certificate[] getCertificateChain(String alias) {
        return chain.toArray(X509Certificate[]::new);
    }

    @Override
    public PrivateKey getPrivateKey(String alias) {
        return key;
    }

    @Override
    public String chooseServerAlias(String keyType, Principal[] issuers, Socket socket) {
        return null;
    }

    @Override
    public String[] getServerAliases(String keyType, Principal[] issuers) {
        return null;
    }
}
