package dev.tenure;

import java.io.IOException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLException;

/** A failure that lasts until somebody changes a setting, here or at the replica. No replica has got the request. */
final class Mismatch extends IOException {
    static final String WRONG_PORT =
            "this port does not serve the HTTP API: use a replica's listen.kube port, by default 7403";
    static final String NEEDS_TLS = "this port needs TLS: start the URL with https://, and set caFile or TENURE_CA";
    static final String LACKS_TLS = "this port does not speak TLS: start the URL with http://, or use another port";
    static final String OTHER_HOST = "the replica's certificate is for another host, so check the URL";

    private static final long serialVersionUID = 1;

    private final String advice;

    Mismatch(String advice, Throwable cause) {
        super(cause == null ? advice : advice + ": " + cause.getMessage(), cause);
        this.advice = advice;
    }

    /** Returns the advice of the mismatch that has caused an error, or "" if there is none. */
    static String adviceOf(Throwable error) {
        return error.getCause() instanceof Mismatch mismatch ? mismatch.advice : "";
    }

    /** Makes a mismatch of an error that is one. The JDK tells some of them only by their text. */
    static IOException explain(IOException error) {
        String text = String.valueOf(error.getMessage());
        if (!(error instanceof SSLException)) {
            return error;
        } else if (text.matches("(?s)No (subject alternative|name matching).*")) {
            return new Mismatch(OTHER_HOST, error);
        } else if (has(error, CertPathBuilderException.class) || isOfAnotherAuthority(error)) {
            return new Mismatch(
                    "the replica's certificate is from another CA, so check caFile or TENURE_CA", error);
        } else if (has(error, CertificateException.class)) {
            return new Mismatch("the replica's certificate cannot be used", error);
        } else if (text.matches("(?is).*(unrecognized SSL message|unrecognized record version|plaintext conn).*")) {
            return new Mismatch(LACKS_TLS, null);
        } else if (text.matches("(?s).*Received fatal alert: .*(certificate|unknown_ca).*")) {
            return new Mismatch("the replica rejects this client's certificate, so check it and the port", error);
        }
        return error;
    }

    /** Tells whether an authority has the name of the issuer and another key, as one that was made anew has. */
    private static boolean isOfAnotherAuthority(Throwable error) {
        return error instanceof CertPathValidatorException invalid
                ? invalid.getReason().toString().matches("INVALID_SIGNATURE|NO_TRUST_ANCHOR")
                : error != null && isOfAnotherAuthority(error.getCause());
    }

    private static boolean has(Throwable error, Class<?> cause) {
        return error != null && (cause.isInstance(error) || has(error.getCause(), cause));
    }
}
