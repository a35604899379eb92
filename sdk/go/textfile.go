package tenure

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxFileBytes is many times the size of a bundle with all public authorities.
const maxFileBytes = 16 << 20

var (
	// secretLike matches a key or a token that was given in place of a path.
	secretLike = regexp.MustCompile(`[\r\n]|-----|^(tnr_|eyJ|LS0tLS)[^/]{16}|^[\w+=-]{32,}$|^M[\w+/=]{60,}$`)
	pemMark    = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)
	// anyMark also matches what is left of a damaged mark.
	anyMark = regexp.MustCompile(`-----(BEGIN|END)|(BEGIN|END) CERTIFICATE`)
)

// readText returns the text of a file. Its errors name the option and the file, and never show the content.
func readText(option, path string) (string, error) {
	var content []byte
	file, err := os.Open(path)
	if err == nil {
		defer file.Close()
		content, err = io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	}
	var failure *fs.PathError
	if errors.As(err, &failure) && secretLike.MatchString(path) {
		return "", fmt.Errorf("%s must be the path of a file, and not its content: %w", option, failure.Err)
	} else if err != nil {
		return "", fmt.Errorf("%s cannot be read: %w", option, err)
	} else if len(content) > maxFileBytes {
		return "", fmt.Errorf("%s %s has more than %d MiB: use another file", option, path, maxFileBytes>>20)
	}
	return decode(option+" "+path, content)
}

// decode returns UTF-8 text without its byte order mark. NULs are valid UTF-8, but come from a wider encoding.
func decode(source string, content []byte) (string, error) {
	if !utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0 {
		return "", fmt.Errorf("%s is not UTF-8 text: save it as UTF-8, not as UTF-16", source)
	}
	return strings.TrimPrefix(string(content), "\ufeff"), nil
}

// wholePEM returns PEM of which the standard library skips nothing. That library silently drops a block that is
// indented, joined to another or damaged, so a bundle would lose a CA.
func wholePEM(source, text string) ([]byte, error) {
	var tidy []byte
	isBreak := func(r rune) bool { return r == '\r' || r == '\n' }
	for line := range strings.FieldsFuncSeq(pemMark.ReplaceAllString(text, "\n$0\n"), isBreak) {
		if line = strings.TrimSpace(line); line != "" {
			tidy = append(append(tidy, line...), '\n')
		}
	}
	blocks := 0
	for block, rest := pem.Decode(tidy); block != nil; block, rest = pem.Decode(rest) {
		blocks++
		if !strings.HasSuffix(block.Type, "CERTIFICATE") && block.Type != "PKCS7" {
			continue
		} else if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			return nil, fmt.Errorf("PEM block %d of %s must be a plain CERTIFICATE: convert it", blocks, source)
		} else if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			return nil, fmt.Errorf("PEM block %d of %s is not a valid certificate: %w", blocks, source, err)
		}
	}
	if len(anyMark.FindAllIndex(tidy, -1)) != 2*blocks {
		return nil, fmt.Errorf("%s has a damaged PEM block: repair or remove it", source)
	}
	return tidy, nil
}
