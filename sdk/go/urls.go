package tenure

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"strings"
)

const devURLs = "http://127.0.0.1:7403,http://127.0.0.1:7413,http://127.0.0.1:7423"

// urls returns the checked addresses of the replicas. With credentials, all of them must use TLS.
func (c Config) urls(hasCredentials bool, warnings *warnings) (all []url.URL, err error) {
	list := cmp.Or(strings.Join(c.URLs, ","), os.Getenv("TENURE_URLS"))
	if list == "" && os.Getenv("TENURE_ENDPOINTS") != "" {
		warnings.warn("this client uses the addresses of tenured dev", errors.New("TENURE_ENDPOINTS is set, but only "+
			"the command line and the Rust SDK read it: set TENURE_URLS to the HTTP addresses of the replicas"))
	}
	for at, text := range strings.Split(cmp.Or(list, devURLs), ",") {
		if text = strings.TrimSpace(strings.ReplaceAll(text, "\ufeff", "")); text == "" {
			continue
		}
		// Nobody can tell where the password of a malformed URL ends, and it may even contain a comma.
		shown := strconv.Quote(text)
		if strings.ContainsAny(list, "@?#") {
			shown = fmt.Sprint("number ", at+1)
		}
		address, ok := parseURL(text, hasCredentials)
		if !ok {
			return nil, errorf(Misuse, "the URL %s must have the form http://host:port or https://host:port", shown)
		} else if hasCredentials && address.Scheme != "https" {
			return nil, errorf(Misuse, "tokens and certificates need TLS: start the URL %s with https://", shown)
		}
		all = append(all, address)
	}
	if len(all) == 0 {
		return nil, errorf(Misuse, "URLs or TENURE_URLS must name a replica, as in http://host:7403")
	}
	return all, nil
}

// parseURL reads the URL of a replica, and tells whether it is one. secure chooses the scheme of a bare host:port.
func parseURL(text string, secure bool) (url.URL, bool) {
	bare := !strings.Contains(text, "://")
	if bare && secure {
		text = "https://" + text
	} else if bare {
		text = "http://" + text
	}
	address, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || address.Hostname() == "" || address.Scheme != "http" && address.Scheme != "https" {
		return url.URL{}, false
	}
	port, err := strconv.ParseUint(address.Port(), 10, 16)
	hasPort := err == nil && port > 0 || address.Port() == "" && !bare
	// Such an @ is the end of a password that contains a slash or a comma.
	strayAt := strings.Contains(address.Path, "@") || bare && address.User != nil
	return *address, hasPort && !strayAt && !strings.ContainsAny(text, "?#")
}
