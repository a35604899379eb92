// Package tenure is a client of the Tenure lease service. It acquires and renews leases, runs elections, divides
// shards, runs jobs once and watches changes, through the HTTP API of any replica.
//
// A call fails with an [*Error], or with the cause of its context. Clients and leases are safe for concurrent use.
package tenure

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	maxListRestarts = 3
	// maxWriteTime is the longest time for which a write is retried. The cluster remembers its request id for 5 minutes.
	maxWriteTime = 4 * time.Minute
)

// Client reaches one namespace of a cluster.
type Client struct {
	transport *transport
	keeper    *keeper
	// abandoned is held while the release of an abandoned lease is repeated.
	abandoned sync.Mutex
	// guard is nil unless TENURE_GUARD is set.
	guard     *guardConn
	namespace string
	// prefix is the path of the namespace.
	prefix string
	// mutex orders the beginning of a task and the end of open.
	mutex sync.Mutex
	open  context.Context
	close context.CancelCauseFunc
	// tasks counts acquires and releases.
	tasks sync.WaitGroup
	// groups has those that are not closed. The mutex guards it.
	groups map[*ShardGroup]bool
	// works has the callbacks whose leases are neither released nor left to expire yet. The mutex guards it.
	works map[*leaseWork]bool
	// openReports has an element for each report-only release in progress.
	openReports chan struct{}
}

// New makes a client, and sends nothing. It fails with [Misuse] if a URL or a file is wrong.
func New(config Config) (*Client, error) { return NewWithCredentials(config, Credentials{}) }

// NewWithCredentials is like [New], with credentials from memory.
func NewWithCredentials(config Config, credentials Credentials) (*Client, error) {
	t, err := config.transport(credentials)
	if err != nil {
		return nil, err
	}
	c := &Client{transport: t, keeper: &keeper{transport: t, holds: map[*hold]*Lease{}}}
	c.namespace = cmp.Or(config.Namespace, "default")
	c.prefix = namespacePath(c.namespace)
	if !credentials.IgnoreEnvironment {
		c.guard = guardAt(os.Getenv("TENURE_GUARD"))
	}
	c.groups, c.works = map[*ShardGroup]bool{}, map[*leaseWork]bool{}
	c.open, c.close = context.WithCancelCause(context.Background())
	c.openReports = make(chan struct{}, maxOpenReports)
	t.standby.transport, t.standby.isOff = t, config.NoStandbyConnection
	context.AfterFunc(c.open, t.standby.close)
	if config.Discovery {
		t.discovery = &discovery{transport: t, open: c.open, given: t.list(), last: now() - discoveryInterval}
	}
	return c, nil
}

// Close ends all waits and watches, closes all groups, and releases all leases. Stop the work under them first. If a
// release fails, Close returns its error, and the remaining leases run out by themselves.
//
// If a callback of an election or a job is running, Close cancels its context, and releases its lease only after it has
// returned. Close waits for a third of the duration, but at most 5 s, or for StopBefore if that is longer. After that,
// it lets the lease expire.
func (c *Client) Close() (err error) {
	defer c.transport.pool.close()
	c.mutex.Lock()
	c.close(ErrClosed)
	groups := slices.Collect(maps.Keys(c.groups))
	works := slices.Collect(maps.Keys(c.works))
	c.mutex.Unlock()
	stopped := stopWorks(works)
	defer func() { err = cmp.Or(err, <-stopped) }()
	// No group may be granted the shards that another one of this client releases.
	for _, group := range groups {
		group.stop(errLeft)
	}
	for _, group := range groups {
		err = cmp.Or(err, group.Close())
	}
	c.tasks.Wait()
	leases, ended := c.keeper.endAll()
	defer logLosses(ended)
	for _, lease := range leases {
		if err := lease.release(context.Background(), 0, ""); err != nil {
			return err
		}
	}
	return err
}

// Get shows a lease. It fails with the reason LEASE_NOT_FOUND if there is none.
func (c *Client) Get(ctx context.Context, name string) (LeaseInfo, error) {
	answer, err := c.transport.unary(ctx, &call{path: c.path(name)})
	if err != nil {
		return LeaseInfo{}, err
	}
	return answer.Lease.info(), nil
}

// ListOptions selects leases.
type ListOptions struct {
	// LabelSelector has the syntax of Kubernetes: "app=web,tier in (a,b)".
	LabelSelector string
	AllNamespaces bool
	// PageSize is the number of leases in one response. The default is 1,000.
	PageSize int
	// SubleasesOf selects the subleases of the lease of this name, free ones too. Other lists leave all subleases out.
	SubleasesOf string
}

// List returns the leases of all pages, and the revision after which a watch misses nothing.
func (c *Client) List(ctx context.Context, options ListOptions) (leases []LeaseInfo, revision uint64, err error) {
	query := object{"labelSelector": options.LabelSelector, "pageSize": options.PageSize}
	if options.SubleasesOf != "" {
		query["subleasesOf"] = options.SubleasesOf
	}
	for restarts := 0; ; {
		page, err := c.transport.unary(ctx, &call{path: c.queryPath("leases", options.AllNamespaces, query)})
		// Only the replica that served the first page has the others.
		if details(err).Reason == "PAGE_TOKEN_EXPIRED" && restarts < maxListRestarts {
			leases, query["pageToken"], restarts = nil, "", restarts+1
			continue
		} else if err != nil {
			return nil, 0, err
		}
		for _, lease := range page.Leases {
			leases = append(leases, lease.info())
		}
		if query["pageToken"] = page.NextPageToken; page.NextPageToken == "" {
			return leases, page.Header.Revision, nil
		}
	}
}

// Revoke takes the lease away from the holder with this fencing token, and returns false if that hold had ended in
// another way. The holder loses the lease at its next renewal. Nobody else gets it until that holder has released it or
// its deadline has passed, and this call does not wait for that.
func (c *Client) Revoke(ctx context.Context, name string, token uint64) (bool, error) {
	if token == 0 {
		return false, errorf(Misuse, "token must be the fencing token to revoke: Get shows it")
	}
	answer, err := c.write(ctx, c.path(name)+"/revoke", object{"token": token})
	return err == nil && answer.RevokedToken != 0, err
}

// RevokeDeadHolder is like [Client.Revoke], but frees the lease at once. If the holder is alive after all, the lease
// has two holders. The token may be 0 for any holder, which also frees a lease that was deleted or is quarantined.
func (c *Client) RevokeDeadHolder(ctx context.Context, name string, token uint64) (bool, error) {
	answer, err := c.write(ctx, c.path(name)+"/revoke", object{"token": token, "holderIsDead": true})
	return err == nil && answer.RevokedToken != 0, err
}

// write adds a new request id to the body, so that a retry or a proxy's copy changes nothing.
func (c *Client) write(ctx context.Context, path string, body object) (*message, error) {
	body["requestId"] = rand.Text()
	return c.transport.unary(ctx, &call{path: path, body: body, timeout: min(c.transport.timeout, maxWriteTime)})
}

func namespacePath(namespace string) string { return "/v1/namespaces/" + url.PathEscape(namespace) }

func leasePath(prefix, name string) string { return prefix + "/leases/" + url.PathEscape(name) }

func (c *Client) path(name string) string { return leasePath(c.prefix, name) }

func (c *Client) queryPath(route string, allNamespaces bool, fields object) string {
	prefix, query := c.prefix, url.Values{}
	if allNamespaces {
		prefix, query["allNamespaces"] = "/v1", []string{"true"}
	}
	for field, value := range fields {
		query.Set(field, fmt.Sprint(value))
	}
	return prefix + "/" + route + "?" + query.Encode()
}

// whileOpen returns a context that also ends when the client is closed, with the cause ErrClosed.
func (c *Client) whileOpen(ctx context.Context) (context.Context, func()) {
	return endingWith(ctx, c.open)
}

// beginTask counts a task for which Close waits, unless the client is closed.
func (c *Client) beginTask() bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.open.Err() != nil {
		return false
	}
	c.tasks.Add(1)
	return true
}

// addGroup notes a group that Close closes, unless the client is closed.
func (c *Client) addGroup(group *ShardGroup) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.open.Err() == nil {
		c.groups[group] = true
	}
	return c.groups[group]
}

func (c *Client) forgetGroup(group *ShardGroup) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	delete(c.groups, group)
}
