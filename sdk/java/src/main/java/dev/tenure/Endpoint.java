package dev.tenure;

import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLSocket;

/** One URL, with the addresses of its host. */
final class Endpoint {
    /** The type of a host name among the alternative names of a certificate. */
    private static final int DNS_NAME = 2;

    final Url url;
    final Addresses addresses;
    /** The place in the random order of this client. Only tests change it. */
    long rank = ThreadLocalRandom.current().nextLong();
    private final Transport transport;

    Endpoint(Transport transport, Url url) {
        this.transport = transport;
        this.url = url;
        addresses = new Addresses(url.host());
    }

    Socket encrypt(Socket plain) throws IOException, GeneralSecurityException {
        var factory = transport.files.context(transport.warnings).getSocketFactory();
        var socket = (SSLSocket) factory.createSocket(plain, url.host(), url.port(), true);
        // The JDK finds no certificate valid for a host with an underscore, so such a name is compared here.
        boolean underscore = url.host().contains("_");
        var parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm(underscore ? null : "HTTPS");
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        if (underscore && !isForHost((X509Certificate) socket.getSession().getPeerCertificates()[0])) {
            throw new Mismatch(Mismatch.OTHER_HOST + ": it must list a host with an underscore in full", null);
        }
        return socket;
    }

    private boolean isForHost(X509Certificate certificate) throws GeneralSecurityException {
        var names = certificate.getSubjectAlternativeNames();
        return names != null && names.stream().anyMatch(
                (List<?> name) -> name.get(0).equals(DNS_NAME) && url.host().equalsIgnoreCase((String) name.get(1)));
    }
}
