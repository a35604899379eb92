package main

import (
	"context"
	"fmt"
	"log"

	tenure "tenure.dev/sdk/go"
)

func main() {
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	heartbeat, err := client.Heartbeat("node-1", tenure.HeartbeatOptions{Labels: map[string]string{"zone": "a"}})
	if err != nil {
		log.Fatal(err)
	}
	defer heartbeat.Stop()

	for view, err := range client.WatchNodes(context.Background(), tenure.NodesOptions{LabelSelector: "zone=a"}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, node := range view.Nodes {
			fmt.Println(node.Name, "is", node.Condition)
			if node.Name == "node-1" && node.Condition == tenure.NodeReady {
				return
			}
		}
	}
}
