// Driver translates the commands of the suite of behaviour, which sdk-tests/README.md describes, into calls.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"reflect"
	"slices"
	"time"

	tenure "tenure.dev/sdk/go"
)

type command struct {
	Do, Name, Holder     string
	URLs, Steps          []string
	CA, Cert, Key, Token string
	TokenFile            string  `json:"token_file"`
	Timeout              float64 `json:"timeout_ms"`
	Duration             float64 `json:"duration_ms"`
	Discovery, Reclaim   bool
}

type answer = map[string]any

type driver struct {
	client *tenure.Client
	leases map[string]*tenure.Lease
}

func main() {
	d := driver{leases: map[string]*tenure.Lease{}}
	for commands := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := commands.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result := answer{"ok": true}
		if err := d.run(c, result); err != nil {
			result = answer{"ok": false, "error": err.Error()}
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			log.Fatal(err)
		}
		if slices.Contains(c.Steps, "close") {
			return
		}
	}
}

func (d *driver) run(c command, result answer) (err error) {
	ctx, lease := context.Background(), d.leases[c.Name]
	options := tenure.LeaseOptions{Holder: c.Holder, Duration: millis(c.Duration)}
	if err := switchOn(&options, "Reclaim", c.Reclaim); err != nil {
		return err
	}
	switch {
	case c.Do == "connect":
		return d.connect(c, result)
	case c.Do == "cancelled":
		return cancelled(c, options)
	case c.Do == "acquire" && d.client != nil:
		lease, err = d.client.TryAcquire(ctx, c.Name, options)
	case c.Do == "campaign" && d.client != nil:
		lease, err = d.client.Election(c.Name, options).Campaign(ctx)
	case c.Do == "held" && lease != nil:
		result["held"] = lease.Err() == nil
		return nil
	case c.Do == "release" && lease != nil:
		return lease.Release(ctx)
	default:
		return fmt.Errorf("the driver cannot do %q now", c.Do)
	}
	if err == nil {
		d.leases[c.Name], result["token"] = lease, lease.Token()
	}
	return err
}

func (d *driver) connect(c command, result answer) (err error) {
	config := tenure.Config{
		URLs: c.URLs, Timeout: millis(c.Timeout), CAFile: c.CA, CertFile: c.Cert, KeyFile: c.Key,
		BearerToken: c.Token, TokenFile: c.TokenFile,
	}
	if err := switchOn(&config, "Discovery", c.Discovery); err != nil {
		return err
	}
	d.client, err = tenure.New(config)
	result["shown"] = fmt.Sprintf("%+v", d.client)
	return err
}

func cancelled(c command, options tenure.LeaseOptions) error {
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	lease, err := client.Acquire(ctx, c.Name, options)
	cancel()
	if err != nil {
		return err
	}
	for _, step := range c.Steps {
		if step == "release" {
			_ = lease.Release(ctx)
		} else {
			_ = client.Close()
		}
	}
	return nil
}

// switchOn sets an option by its name, so that the driver also builds against a release that lacks it.
func switchOn(options any, name string, wanted bool) error {
	if field := reflect.ValueOf(options).Elem().FieldByName(name); field.IsValid() {
		field.SetBool(wanted)
	} else if wanted {
		return errors.New("this SDK lacks an option of the command")
	}
	return nil
}

func millis(number float64) time.Duration { return time.Duration(math.Round(number * 1e6)) }
