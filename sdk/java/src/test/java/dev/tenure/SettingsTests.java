package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.Certificate;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;

/** Checks the files, the URLs and the durations that people give to a client. */
final class SettingsTests {
    public static void bundlesAreReadWholeHoweverTheyWereSaved() throws Exception {
        Path file = Path.of(System.getenv("TEST_SECRETS"), "ca.pem");
        String one = Files.readString(file);
        Certificate authority = Pem.certificates(file, Files.readAllBytes(file)).get(0);
        for (String variant : List.of(one.strip(), "\ufeff" + one, one.indent(4), one.replace('\n', '\r'),
                one.replace('\n', ' '), "Köln\n" + one.replace("\n", " \r\n\r\n"))) {
            for (String charset : List.of("UTF-8", "UTF-16", "UTF-16LE", "UTF-32", "UTF-32LE")) {
                equal(Pem.certificates(file, variant.repeat(2).getBytes(charset)), List.of(authority, authority));
            }
        }
        equal(Pem.certificates(file, authority.getEncoded()), List.of(authority));
    }

    public static void urlsAreReadAsPeopleTypeThem() {
        equal(Url.parseAll("\ufeffHTTP://a_b:1/ ,\u00a0[::1]:2,https://u:p@c/x/,", false).toString(),
                "[http://a_b:1, http://[::1]:2, https://c/x]");
        equal(Url.parseAll("a:1", true).toString(), "[https://a:1]");
    }

    public static void aWrongUrlIsRefusedWithoutAnyPartOfItsPassword() throws Exception {
        for (String url : List.of("http://u:4711,4711@a:1", "http://u:4711/4711@a:1", "http://u:4711%@a:1",
                "http://a:1?token=4711", "http://a:0", "http://a:65536", "a", ",")) {
            equal(fails(TenureException.class, Client.builder().urls(url)::build).getMessage().contains("4711"), false);
        }
    }

    public static void aWrongDurationIsRefusedByItsName() throws Exception {
        try (Client client = Client.builder().timeout(ChronoUnit.FOREVER.getDuration()).build()) {
            refuses("duration is null", client.lease("a").duration(null)::election);
            refuses("stopBefore is PT-1S", client.lease("a").stopBefore(Duration.ofSeconds(-1))::election);
            refuses("stopBefore is", client.lease("a").stopBefore(ChronoUnit.FOREVER.getDuration())::election);
        }
        refuses("timeout is", Client.builder().timeout(Duration.ofNanos(10))::build);
    }

    private static void refuses(String beginning, Runner.Action action) throws Exception {
        equal(fails(TenureException.class, action).getMessage().startsWith(beginning), true);
    }
}
