package dev.tenure;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.regex.Pattern;

/** Reads the files of credentials. Its errors name the option, and never show the content. */
final class TextFile {
    /** The bound of a file, which is many times the size of a bundle with all public authorities. */
    private static final int MAX_BYTES = 16 << 20;
    /** A key or a token that was given in place of a path. */
    private static final Pattern SECRET_LIKE =
            Pattern.compile("[\\r\\n]|-----|^(tnr_|eyJ|LS0tLS)[^/]{16}|^[\\w+=-]{32,}$|^M[\\w+/=]{60,}$");

    private TextFile() {}

    static byte[] read(String option, Path file) throws IOException {
        byte[] content;
        try (var input = Files.newInputStream(file)) {
            content = input.readNBytes(MAX_BYTES + 1);
        } catch (IOException error) {
            if (SECRET_LIKE.matcher(file.toString()).find()) {
                throw new IOException(option + " must be the path of a file, and not its content");
            }
            throw new IOException(option + " " + file + " cannot be read: " + error, error);
        }
        if (content.length > MAX_BYTES) {
            throw new IOException(option + " " + file + " has more than 16 MiB: use another file");
        }
        return content;
    }

    /** Returns UTF-8 text. The source is the name for the error. */
    static String decode(Object source, byte[] content) throws IOException {
        String text = new String(content, StandardCharsets.UTF_8);
        // Malformed bytes do not survive the round trip. NULs are valid UTF-8, but come from a wider encoding.
        if (!Arrays.equals(text.getBytes(StandardCharsets.UTF_8), content) || text.contains("\0")) {
            throw new IOException(source + " is not UTF-8 text: save it as UTF-8, not as UTF-16");
        }
        return text;
    }

    /** Removes a byte order mark, and the spaces and line breaks around a value. */
    static String trim(String text) {
        return text.substring(text.startsWith("\ufeff") ? 1 : 0).replace('\u00a0', ' ').strip();
    }
}
