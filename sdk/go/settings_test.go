package tenure

import (
	"crypto/tls"
	"encoding/binary"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"unicode/utf16"
)

func secret(t *testing.T, name string) string {
	needReplicas(t)
	return string(must(os.ReadFile(os.Getenv("TEST_SECRETS") + "/" + name)))
}

func TestBundlesAreReadWholeHoweverTheyWereSaved(t *testing.T) {
	one, key, file := secret(t, "user-alice.pem"), secret(t, "user-alice.key"), t.TempDir()+"/both.pem"
	breaks := func(with string) string { return strings.ReplaceAll(one, "\n", with) }
	for _, variant := range []string{
		strings.TrimSpace(one), "\ufeff" + one, breaks("\n    "), breaks("\r"), breaks(" "),
		"Köln\n" + breaks(" \r\n\r\n"),
	} {
		check(os.WriteFile(file, []byte(variant+variant+key), 0o600))
		files := &tlsFiles{}
		Credentials{}.configure(files, Config{CertFile: file})
		config := must(files.load())
		equal(t, len(must(config.GetClientCertificate(nil)).Certificate), 2)
	}
}

// rejectsFile checks that no client is made from this content, and that the error names its source.
func rejectsFile(t *testing.T, content string, configs func(file string) []Config) {
	t.Helper()
	file, urls := t.TempDir()+"/saved", []string{"https://127.0.0.1:1"}
	check(os.WriteFile(file, []byte(content), 0o600))
	for _, config := range configs(file) {
		config.URLs = urls
		err := details(failure(New(config)))
		equal(t, []any{content, err.Kind, strings.Contains(err.Message, file)}, []any{content, Misuse, true})
	}
	equal(t, details(failure(NewWithCredentials(Config{URLs: urls}, Credentials{CA: []byte(content)}))).Kind, Misuse)
}

func TestAFileThatIsNotUTF8IsRejected(t *testing.T) {
	text := secret(t, "user-alice.pem") + secret(t, "user-alice.key")
	wide := string(must(binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text)))))
	for _, content := range []string{wide, "\xff\xfe" + wide, text + wide, "K\xf6ln\n" + text} {
		rejectsFile(t, content, func(file string) []Config {
			return []Config{{CAFile: file}, {CertFile: file}, {TokenFile: file}}
		})
	}
}

func TestADamagedBundleIsRejected(t *testing.T) {
	one, key := secret(t, "user-alice.pem"), secret(t, "user-alice.key")
	lines := strings.SplitAfter(strings.TrimSpace(one), "\n")
	for _, damaged := range []string{
		one[:200], one[1:], one[100:], one[:100] + "!" + one[101:], strings.Replace(one, lines[2], "", 1),
		lines[0] + lines[len(lines)-1], strings.ReplaceAll(one, "-----", "\u2014"),
	} {
		for _, bundle := range []string{one + damaged, damaged + one} {
			rejectsFile(t, bundle+key, func(file string) []Config { return []Config{{CAFile: file}, {CertFile: file}} })
		}
	}
}

func TestSessionsFromBeforeANewCertificateAreNotResumed(t *testing.T) {
	files := &tlsFiles{}
	Credentials{}.configure(files, Config{CertFile: t.TempDir() + "/both.pem"})
	save := func(cert, key string) (*tls.Config, error) {
		check(os.WriteFile(files.cert.path, []byte(secret(t, cert+".pem")+secret(t, key+".key")), 0o600))
		return files.load()
	}
	must(save("user-alice", "user-alice")).ClientSessionCache.Put("replica", &tls.ClientSessionState{})
	half, err := save("member-1", "user-alice")
	_, before := half.ClientSessionCache.Get("replica")
	_, after := must(save("member-1", "member-1")).ClientSessionCache.Get("replica")
	equal(t, []bool{err != nil, before, after}, []bool{true, true, false})
}

func TestURLsAreReadAsPeopleTypeThem(t *testing.T) {
	var read []string
	for _, address := range must(Config{URLs: []string{"\ufeffHTTP://a_b:1/ ,\u00a0[::1]:2,"}}.urls(false, nil)) {
		read = append(read, address.String())
	}
	equal(t, read, []string{"http://a_b:1", "http://[::1]:2"})
	equal(t, must(Config{URLs: []string{"a:1"}}.urls(true, nil))[0].Scheme, "https")
}

func TestAWrongURLIsRefusedWithoutAnyPartOfItsPassword(t *testing.T) {
	for _, address := range []string{
		"http://u:4711,4711@a:1", "http://u:4711/4711@a:1", "http://u:4711%@a:1", "http://a:1?token=4711",
		"http://a:0", "http://a:65536", "a", ",",
	} {
		err := details(failure(New(Config{URLs: []string{address}})))
		equal(t, []any{address, err.Kind, strings.Contains(err.Message, "4711")}, []any{address, Misuse, false})
	}
}

func TestThePasswordOfAURLIsSentToAProxy(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(answer http.ResponseWriter, request *http.Request) {
		_, password, _ := request.BasicAuth()
		must(answer.Write([]byte(`{"header":{},"lease":{"holder":"` + password + `"}}`)))
	}))
	defer proxy.Close()
	client := connect(t, strings.Replace(proxy.URL, "//", "//app:a%2Fb@", 1))
	equal(t, must(client.Get(t.Context(), "a")).Holder, "a/b")
}
