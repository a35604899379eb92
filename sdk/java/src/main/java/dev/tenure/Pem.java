package dev.tenure;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.interfaces.RSAKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;

/** Finds certificates and keys in PEM text. Errors name the file or the option, and never show any part of a key. */
final class Pem {
    /** A section, whose groups are its label and its body. */
    private static final Pattern SECTION =
            Pattern.compile("-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \\1-----", Pattern.DOTALL);
    /** This also matches what is left of a damaged mark. */
    private static final Pattern MARK = Pattern.compile("-----(BEGIN|END)|(BEGIN|END) CERTIFICATE");

    private Pem() {}

    /** Returns at least one certificate, and skips keys and text. */
    static List<Certificate> certificates(Object file, byte[] content) throws IOException {
        var found = new ArrayList<Certificate>();
        try {
            var factory = CertificateFactory.getInstance("X.509");
            // DER begins with a sequence of a long length, which no text does.
            if (content.length > 1 && content[0] == 0x30 && (content[1] & 0xfc) == 0x80) {
                found.addAll(factory.generateCertificates(new ByteArrayInputStream(content)));
            } else {
                for (MatchResult section : sections(file, content)) {
                    found.addAll(certificatesIn(section, factory));
                }
            }
        } catch (GeneralSecurityException | IllegalArgumentException error) {
            throw new IOException("certificate " + (found.size() + 1) + " in " + file + " is not valid PEM", error);
        }
        if (found.isEmpty()) {
            throw new IOException(file + " must have certificates in PEM form");
        }
        return found;
    }

    private static Collection<? extends Certificate> certificatesIn(MatchResult section, CertificateFactory factory)
            throws CertificateException {
        if (section.group(1).equals("PKCS7")) {
            return factory.generateCertificates(new ByteArrayInputStream(body(section)));
        } else if (!section.group(1).endsWith("CERTIFICATE")) {
            return List.of();
        }
        var body = new ByteArrayInputStream(body(section));
        Certificate certificate = factory.generateCertificate(body);
        if (body.available() > 0) {
            throw new CertificateException("data follows the certificate");
        }
        return List.of(certificate);
    }

    /** Returns the private half of a public key. It may have the form PKCS #8, PKCS #1 or SEC 1. */
    static PrivateKey key(Object file, byte[] content, PublicKey half) throws IOException {
        MatchResult section = sections(file, content).stream().filter(each -> each.group(1).endsWith("PRIVATE KEY"))
                .findFirst().orElseThrow(() -> new IOException(file + " must have a private key in PEM form"));
        if (section.group(1).startsWith("ENCRYPTED") || section.group(2).contains("4,ENCRYPTED")) {
            throw new IOException("the key in " + file + " is encrypted: decrypt it with openssl pkey");
        }
        var wrong = new IOException("the key in " + file + " is damaged, or does not belong to the certificate");
        try {
            byte[] pkcs8 = section.group(1).equals("PRIVATE KEY") ? body(section) : wrap(body(section), half);
            var key = KeyFactory.getInstance(half.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            if (belongTogether(key, half)) {
                return key;
            }
            throw wrong;
        } catch (GeneralSecurityException | RuntimeException mayQuoteTheKey) {
            throw wrong;
        }
    }

    /** Fails rather than skip a damaged section, with which a bundle would lose a CA. */
    private static List<MatchResult> sections(Object file, byte[] content) throws IOException {
        String text = TextFile.decode(file, content);
        List<MatchResult> sections = SECTION.matcher(text).results().toList();
        if (MARK.matcher(text).results().count() != 2L * sections.size()) {
            throw new IOException(file + " has a damaged PEM block: repair or remove it");
        }
        return sections;
    }

    private static byte[] body(MatchResult section) {
        return Base64.getMimeDecoder().decode(section.group(2));
    }

    /** Makes PKCS #8 of a traditional key. The algorithm is the first element in the encoding of the public key. */
    private static byte[] wrap(byte[] traditional, PublicKey half) {
        byte[] info = half.getEncoded();
        int start = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
        int length = 2 + info[start + 1];
        byte[] version = {2, 1, 0};
        byte[] key = element(0x04, traditional);
        return element(0x30, ByteBuffer.allocate(version.length + length + key.length)
                .put(version).put(info, start, length).put(key).array());
    }

    /** Returns an element of DER, which must use the shortest form of its length. */
    private static byte[] element(int tag, byte[] content) {
        int size = content.length;
        int more = size < 0x80 ? 0 : size < 0x100 ? 1 : 2;
        var element = ByteBuffer.allocate(2 + more + size).put((byte) tag).put((byte) (more == 0 ? size : 0x80 + more));
        for (int left = more - 1; left >= 0; left--) {
            element.put((byte) (size >> 8 * left));
        }
        return element.put(content).array();
    }

    private static boolean belongTogether(PrivateKey key, PublicKey half) throws GeneralSecurityException {
        if (key instanceof RSAKey mine && half instanceof RSAKey its) {
            return mine.getModulus().equals(its.getModulus());
        }
        var signature = Signature.getInstance(key.getAlgorithm().equals("EC") ? "SHA256withECDSA" : key.getAlgorithm());
        signature.initSign(key);
        signature.update((byte) 0);
        byte[] signed = signature.sign();
        signature.initVerify(half);
        signature.update((byte) 0);
        return signature.verify(signed);
    }
}
