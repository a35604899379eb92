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
		text := variant + variant + key
		units := utf16.Encode([]rune(text))
		big, little := binary.BigEndian, binary.LittleEndian
		for _, content := range [][]byte{
			[]byte(text), must(binary.Append(nil, big, units)), must(binary.Append(nil, little, units)),
			must(binary.Append(nil, big, []rune(text))), must(binary.Append(nil, little, []rune(text))),
		} {
			check(os.WriteFile(file, content, 0o600))
			config := must((&tlsFiles{cert: file}).load())
			equal(t, len(must(config.GetClientCertificate(nil)).Certificate), 2)
		}
	}
}

func TestSessionsFromBeforeANewCertificateAreNotResumed(t *testing.T) {
	files := tlsFiles{cert: t.TempDir() + "/both.pem"}
	save := func(cert, key string) (*tls.Config, error) {
		check(os.WriteFile(files.cert, []byte(secret(t, cert+".pem")+secret(t, key+".key")), 0o600))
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
