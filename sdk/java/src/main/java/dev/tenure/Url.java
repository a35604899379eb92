package dev.tenure;

import java.net.URI;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;

/**
 * The address of a replica. {@link URI} cannot be one, because it has no hosts with an underscore.
 *
 * @param authority the host and the port as they were written
 * @param host the name or the address, without brackets
 * @param basic the header for a user and a password, or null
 */
record Url(boolean secure, String authority, String host, int port, String path, String basic) {
    /** The form of a URL. An @ in its path would be the end of a password that contains a slash. */
    private static final Pattern FORM = Pattern.compile("(?i)(?:(?<scheme>https?)://)?(?:(?<user>[^/?#\\s]*)@)?"
            + "(?<authority>(?:\\[(?<v6>[0-9a-f:.]+)]|(?<name>[\\w.-]+))(?::(?<port>\\d{1,5}))?)(?<path>/[^@?#\\s]*)?");

    /** Reads URLs that are separated by commas. With credentials, all of them must use TLS. */
    static List<Url> parseAll(String list, boolean hasCredentials) {
        var urls = new ArrayList<Url>();
        String[] texts = list.split(",");
        for (int at = 0; at < texts.length; at++) {
            String text = TextFile.trim(texts[at]);
            if (text.isEmpty()) {
                continue;
            }
            // Nobody can tell where the password of a malformed URL ends, and it may even contain a comma.
            String shown = list.matches("[^@?#]*") ? Json.write(text) : "number " + (at + 1);
            Url url = parse(text, hasCredentials).orElseThrow(() -> TenureException.misuse(
                    "the URL " + shown + " must have the form http://host:port or https://host:port"));
            if (hasCredentials && !url.secure) {
                throw TenureException.misuse(
                        "tokens and certificates need TLS: start the URL " + shown + " with https://");
            }
            urls.add(url);
        }
        if (urls.isEmpty()) {
            throw TenureException.misuse("urls or TENURE_URLS must name a replica, as in http://host:7403");
        }
        return urls;
    }

    /** Reads one URL. A bare host:port gets its scheme from the second argument. */
    static Optional<Url> parse(String text, boolean secureIfBare) {
        var parts = FORM.matcher(text);
        // Text with an @ and no scheme may be the end of a password that contains a comma.
        if (!parts.matches() || parts.group("scheme") == null && (parts.group("port") == null || text.contains("@"))) {
            return Optional.empty();
        }
        boolean secure = parts.group("scheme") == null ? secureIfBare : parts.group("scheme").equalsIgnoreCase("https");
        int port = Integer.parseInt(Objects.toString(parts.group("port"), secure ? "443" : "80"));
        String host = Objects.toString(parts.group("v6"), parts.group("name"));
        try {
            String path = URI.create(Objects.toString(parts.group("path"), "").replaceAll("/+$", "")).toASCIIString();
            return Optional.of(new Url(secure, parts.group("authority"), host, port, path, basic(parts.group("user"))))
                    .filter(url -> port > 0 && port <= 0xffff);
        } catch (IllegalArgumentException mayQuoteThePassword) {
            return Optional.empty();
        }
    }

    private static String basic(String user) {
        if (user == null) {
            return null;
        }
        String pair = URLDecoder.decode(user.replace("+", "%2B"), StandardCharsets.UTF_8);
        pair += user.contains(":") ? "" : ":";
        return "Basic " + Base64.getEncoder().encodeToString(pair.getBytes(StandardCharsets.UTF_8));
    }

    /** Returns the URL without its user and password, so that messages may show it. */
    @Override
    public String toString() {
        return (secure ? "https://" : "http://") + authority + path;
    }
}
