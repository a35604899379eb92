package tenure

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"unicode/utf16"
)

// maxFileBytes is many times the size of a bundle with all public authorities.
const maxFileBytes = 16 << 20

var (
	// secretLike matches a key or a token that was given in place of a path.
	secretLike = regexp.MustCompile(`[\r\n]|-----|^(tnr_|eyJ|LS0tLS)[^/]{16}|^[\w+=-]{32,}$|^M[\w+/=]{60,}$`)
	pemMark    = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)
)

// readText returns the text of a file as any editor or shell saves it, without byte order marks. Its errors name the
// option, and never show the content.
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
	// The command copy of Windows ends a file with Ctrl-Z.
	return strings.TrimRight(strings.ReplaceAll(decode(content), "\ufeff", ""), "\x1a"), nil
}

// decode reads UTF-8, the UTF-16 of Windows PowerShell, or UTF-32. Credentials are ASCII, so the zeros of the first
// character tell the encoding if there is no byte order mark.
func decode(content []byte) string {
	begins := func(at int, with string) bool {
		return len(content) > at && bytes.HasPrefix(content[at:], []byte(with))
	}
	var order binary.ByteOrder = binary.LittleEndian
	if begins(0, "\x00") || begins(0, "\xfe\xff") {
		order = binary.BigEndian
	} else if !begins(1, "\x00") && !begins(0, "\xff\xfe") {
		return string(content)
	}
	// Decode cannot fail, because the content fills each slice.
	if begins(0, "\x00\x00") || begins(2, "\x00\x00") {
		characters := make([]rune, len(content)/4)
		_, _ = binary.Decode(content, order, characters)
		return string(characters)
	}
	units := make([]uint16, len(content)/2)
	_, _ = binary.Decode(content, order, units)
	return string(utf16.Decode(units))
}

// tidyPEM puts each mark on a line of its own, and removes indentation. The parser of PEM would otherwise skip a
// section without a word, and a bundle would so lose an authority.
func tidyPEM(text string) []byte {
	var tidy []byte
	isBreak := func(r rune) bool { return r == '\r' || r == '\n' }
	for line := range strings.FieldsFuncSeq(pemMark.ReplaceAllString(text, "\n$0\n"), isBreak) {
		if line = strings.TrimSpace(line); line != "" {
			tidy = append(append(tidy, line...), '\n')
		}
	}
	return tidy
}
