package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.Certificate;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.function.BiConsumer;

/** Checks the files, the URLs and the durations that people give to a client. */
final class SettingsTests {
    public static void bundlesAreReadWholeHoweverTheyWereSaved() throws Exception {
        Path file = Path.of(System.getenv("TEST_SECRETS"), "ca.pem");
        String one = Files.readString(file);
        Certificate authority = Pem.certificates(file, Files.readAllBytes(file)).get(0);
        for (String variant : List.of(one.strip(), "\ufeff" + one, one.indent(4), one.replace('\n', '\r'),
                one.replace('\n', ' '), "Köln\n" + one.replace("\n", " \r\n\r\n"))) {
            equal(Pem.certificates(file, variant.repeat(2).getBytes(UTF_8)), List.of(authority, authority));
        }
        equal(Pem.certificates(file, authority.getEncoded()), List.of(authority));
    }

    public static void aFileThatIsNotUtf8IsRejected() throws Exception {
        String text = secret("user-alice.pem") + secret("user-alice.key");
        byte[] joined = (text + new String(text.getBytes(UTF_16LE), UTF_8)).getBytes(UTF_8);
        for (byte[] content : List.of(
                text.getBytes(UTF_16LE), text.getBytes(UTF_16), joined, ("Köln\n" + text).getBytes(ISO_8859_1))) {
            rejectsFile(content, ClientBuilder::caFile);
            rejectsFile(content, (builder, file) -> builder.certificate(file, null));
            rejectsFile(content, ClientBuilder::tokenFile);
        }
    }

    public static void aDamagedBundleIsRejected() throws Exception {
        String one = secret("user-alice.pem");
        List<String> lines = one.lines().toList();
        for (String damaged : List.of(one.substring(0, 200), one.substring(1), one.substring(100),
                one.substring(0, 100) + "!" + one.substring(101), one.replace(lines.get(2), ""),
                lines.get(0) + "\n" + lines.get(lines.size() - 1), one.replace("-----", "\u2014"))) {
            for (String bundle : List.of(one + damaged, damaged + one)) {
                byte[] content = (bundle + secret("user-alice.key")).getBytes(UTF_8);
                rejectsFile(content, ClientBuilder::caFile);
                rejectsFile(content, (builder, file) -> builder.certificate(file, null));
            }
        }
    }

    private static String secret(String name) throws Exception {
        return Files.readString(Path.of(System.getenv("TEST_SECRETS"), name));
    }

    private static void rejectsFile(byte[] content, BiConsumer<ClientBuilder, Path> option) throws Exception {
        Path file = Files.write(Files.createTempFile("saved", ""), content);
        Runner.CLEANUPS.push(() -> Files.delete(file));
        ClientBuilder builder = Client.builder().urls("https://127.0.0.1:1");
        option.accept(builder, file);
        equal(fails(TenureException.class, builder::build).getMessage().contains(file.toString()), true);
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
