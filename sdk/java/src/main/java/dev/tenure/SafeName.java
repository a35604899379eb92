package dev.tenure;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.HexFormat;
import java.util.regex.Pattern;

/** Lease names for any text or bytes. Different bytes get different names, and all SDKs make the same ones. */
public final class SafeName {
    private static final String PREFIX = "x--";
    private static final int MAX_NAME_BYTES = 253;
    private static final Pattern VALID_NAME =
            Pattern.compile("[a-z0-9]([a-z0-9-]*[a-z0-9])?(\\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*");

    private SafeName() {}

    /** Returns the lease name for the UTF-8 form of a text. */
    public static String of(String text) {
        return of(text.getBytes(StandardCharsets.UTF_8));
    }

    /** Returns a valid lease name. An input that is one stays as it is, unless it begins with "x--". */
    public static String of(byte[] bytes) {
        if (bytes.length > 0 && bytes.length <= MAX_NAME_BYTES) {
            var text = new String(bytes, StandardCharsets.ISO_8859_1);
            if (VALID_NAME.matcher(text).matches() && !text.startsWith(PREFIX)) {
                return text;
            }
            var name = new StringBuilder(PREFIX);
            for (byte b : bytes) {
                boolean plain = 'a' <= b && b <= 'z' || '0' <= b && b <= '9';
                name.append(plain ? (char) b : "-" + HexFormat.of().toHexDigits(b));
            }
            if (name.length() <= MAX_NAME_BYTES) {
                return name.toString();
            }
        }
        try {
            return PREFIX + "sha256." + HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(bytes));
        } catch (GeneralSecurityException impossible) {
            throw new AssertionError("every Java platform has SHA-256", impossible);
        }
    }
}
