package dev.tenure;

import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;

/** Reads files as any editor or shell saves them. Its errors name the option, and never show the content. */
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

    /** Returns the text of UTF-8, of the UTF-16 of Windows PowerShell or of UTF-32, without byte order marks. */
    static String decode(byte[] content) {
        // The command copy of Windows ends a file with Ctrl-Z.
        return new String(content, charset(content)).replace("\ufeff", "").replace("\u001a", "");
    }

    /** Removes byte order marks, and the spaces and line breaks around a value. */
    static String trim(String text) {
        return text.replace("\ufeff", "").replace('\u00a0', ' ').strip();
    }

    private static Charset charset(byte[] content) {
        if (content.length < 4) {
            return StandardCharsets.UTF_8;
        }
        // Credentials are ASCII, so the zeros of the first character tell the encoding if there is no byte order mark.
        if (content[0] == 0 || content[0] == (byte) 0xfe && content[1] == (byte) 0xff) {
            return content[1] == 0 ? Charset.forName("UTF-32BE") : StandardCharsets.UTF_16BE;
        } else if (content[1] == 0 || content[0] == (byte) 0xff && content[1] == (byte) 0xfe) {
            return content[2] == 0 && content[3] == 0 ? Charset.forName("UTF-32LE") : StandardCharsets.UTF_16LE;
        }
        return StandardCharsets.UTF_8;
    }
}
