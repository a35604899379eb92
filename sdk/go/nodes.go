package tenure

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"time"
)

// NodeCondition is the condition of a node, as the cluster sees it.
type NodeCondition string

const (
	// NodeReady means that the heartbeats of the node arrive.
	NodeReady NodeCondition = "Ready"
	// NodeUnknown means that the heartbeats have stopped: the node has crashed, or cannot reach the cluster. A node
	// whose lease is revoked or quarantined has this condition too.
	NodeUnknown NodeCondition = "Unknown"
	// NodeLeft means that the node has released its lease, or has never sent a heartbeat.
	NodeLeft NodeCondition = "Left"
)

// Node is a process that sends heartbeats.
type Node struct {
	Name      string
	Condition NodeCondition
	// UnknownSince is when its last heartbeat expired, by the cluster's wall clock. It is zero unless that happened.
	UnknownSince time.Time
	// Lease has its labels, data and token.
	Lease LeaseInfo
}

// NodesOptions selects nodes. Its zero value selects all nodes in [NodesNamespace].
type NodesOptions struct {
	// Namespace is [NodesNamespace] by default, whatever the namespace of the client.
	Namespace string
	// AllNamespaces makes every lease of the cluster count as a node.
	AllNamespaces bool
	// LabelSelector has the syntax of Kubernetes: "zone=a,tier in (web,db)".
	LabelSelector string
}

// NodesView has all selected nodes at one time.
type NodesView struct {
	// Nodes is ordered by namespace and name.
	Nodes []Node
	// Revision is the revision of the cluster up to which every change is in the view.
	Revision uint64
	// Current is false while a watch has lost contact with a quorum, so that the view may be out of date.
	Current bool
}

// NodeChange is a node that has appeared, changed or disappeared.
type NodeChange struct {
	// Node is the node after the change, or its last known state if it was deleted.
	Node Node
	// Deleted is set if its lease was deleted, or if its labels no longer match the selector.
	Deleted bool
}

// NodeChanges has the next changes of a watch, and whether it has contact with a quorum.
type NodeChanges struct {
	Changes []NodeChange
	Current bool
}

// Nodes lists the nodes that send heartbeats with [Client.Heartbeat] or `tenure heartbeat`.
func (c *Client) Nodes(ctx context.Context, options NodesOptions) (view NodesView, err error) {
	reader, watch := options.watch(c)
	reader.watch(ctx, watch, &contact{givesUp: true})(func(update wireUpdate, failure error) bool {
		if err = failure; err == nil {
			table := nodeTable{}
			table.apply(update, true)
			view = NodesView{table.sorted(), update.Revision, true}
		}
		return false
	})
	return view, err
}

// WatchNodes yields all nodes at the start, after each change, and when contact is lost or restored. Renewals are no
// changes. It outlasts any outage, and ends with an error only if ctx ends, the client is closed, or the cluster
// rejects the watch.
func (c *Client) WatchNodes(ctx context.Context, options NodesOptions) iter.Seq2[NodesView, error] {
	return followNodes(ctx, c, options, func(table nodeTable, revision uint64, changes NodeChanges) NodesView {
		return NodesView{table.sorted(), revision, changes.Current}
	})
}

// WatchNodeChanges is like [Client.WatchNodes], but yields only the changes, which is much cheaper among many nodes.
// The first changes are all nodes that exist.
func (c *Client) WatchNodeChanges(ctx context.Context, options NodesOptions) iter.Seq2[NodeChanges, error] {
	return followNodes(ctx, c, options, func(_ nodeTable, _ uint64, changes NodeChanges) NodeChanges { return changes })
}

// followNodes yields a view of each change of the nodes or of the contact.
func followNodes[T any](
	ctx context.Context, c *Client, options NodesOptions, view func(nodeTable, uint64, NodeChanges) T,
) iter.Seq2[T, error] {
	reader, watch := options.watch(c)
	return func(yield func(T, error) bool) {
		table, revision, hasReported, wasCurrent := nodeTable{}, uint64(0), false, false
		err := reader.follow(ctx, watch, func(state wireState, isWhole bool) bool {
			changes := NodeChanges{table.apply(state.wireUpdate, isWhole), state.Current}
			isNews := !hasReported || len(changes.Changes) > 0 || state.Current != wasCurrent
			// The revision goes back if the watch has reached an older cluster.
			revision, hasReported, wasCurrent = cmp.Or(state.Revision, revision), true, state.Current
			return !isNews || yield(view(table, revision, changes), nil)
		})
		if err != nil {
			yield(*new(T), err)
		}
	}
}

// watch returns a client of the nodes' namespace that can only watch, and the options for that.
func (o NodesOptions) watch(c *Client) (*Client, WatchOptions) {
	reader := &Client{transport: c.transport, open: c.open, prefix: namespacePath(cmp.Or(o.Namespace, NodesNamespace))}
	return reader, WatchOptions{LabelSelector: o.LabelSelector, AllNamespaces: o.AllNamespaces, SendInitial: true}
}

type nodeKey struct{ namespace, name string }

type nodeTable map[nodeKey]Node

// apply returns the changes that an update makes. If it is whole, its events are all nodes that exist.
func (t nodeTable) apply(update wireUpdate, isWhole bool) (changes []NodeChange) {
	var missing nodeTable
	if isWhole {
		missing = maps.Clone(t)
	}
	for i, event := range update.Events {
		key, node := nodeKey{event.Lease.Namespace, event.Lease.Name}, newNode(update.leases[i])
		before, isKnown := t[key]
		delete(missing, key)
		if event.Type == "DELETED" {
			if delete(t, key); isKnown {
				changes = append(changes, NodeChange{before, true})
			}
		} else if t[key] = node; !isWhole || !isKnown || before.Lease.Revision != node.Lease.Revision {
			changes = append(changes, NodeChange{node, false})
		}
	}
	for _, node := range missing.sorted() {
		delete(t, nodeKey{node.Lease.Namespace, node.Name})
		changes = append(changes, NodeChange{node, true})
	}
	return changes
}

func (t nodeTable) sorted() []Node {
	return slices.SortedFunc(maps.Values(t), func(a, b Node) int {
		return cmp.Or(cmp.Compare(a.Lease.Namespace, b.Lease.Namespace), cmp.Compare(a.Name, b.Name))
	})
}

func newNode(lease wireLease) Node {
	node := Node{Name: lease.Name, Condition: NodeLeft, Lease: lease.info()}
	switch lease.State {
	case "HELD":
		if node.Condition = NodeReady; lease.Revoked {
			node.Condition = NodeUnknown
		}
	case "EXPIRED":
		node.Condition = NodeUnknown
		if last := cmp.Or(lease.RenewTime, lease.AcquireTime); !last.IsZero() {
			node.UnknownSince = last.Add(node.Lease.Duration)
		}
	}
	return node
}
