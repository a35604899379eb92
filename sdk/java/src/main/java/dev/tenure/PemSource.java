package dev.tenure;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;

/** Certificates or a key, in a file or in memory. Its string form names it, and never shows the content. */
record PemSource(String name, Path file, byte[] content) {
    /** Returns null if there is no file. */
    static PemSource ofFile(Path file) {
        return file == null ? null : new PemSource(file.toString(), file, null);
    }

    static PemSource ofText(String option, String pem) {
        return new PemSource(option, null, Arguments.required(option, pem).getBytes(StandardCharsets.UTF_8));
    }

    byte[] read(String option) throws IOException {
        return file == null ? content : TextFile.read(option, file);
    }

    @Override
    public String toString() {
        return name;
    }
}
