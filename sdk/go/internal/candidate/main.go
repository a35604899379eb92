// Candidate campaigns for ever in the chaos scenario, and prints the times for which it believes that it leads.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	tenure "tenure.dev/sdk/go"
)

const reportInterval = 50 * time.Millisecond

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: candidate URLS NAMESPACE NAME HOLDER SECONDS")
	}
	duration, err := time.ParseDuration(os.Args[5] + "s")
	if err != nil {
		log.Fatal(err)
	}
	client, err := tenure.New(tenure.Config{URLs: strings.Split(os.Args[1], ","), Namespace: os.Args[2]})
	if err != nil {
		log.Fatal(err)
	}
	election := client.Election(os.Args[3], tenure.LeaseOptions{Holder: os.Args[4], Duration: duration})
	for ; ; time.Sleep(reportInterval) {
		lease, err := election.Campaign(context.Background())
		for ; err == nil; err = lease.Err() {
			// The wall clock is read first, so that a pause between the two readings cannot lengthen the claim.
			wall := time.Now().UnixMicro()
			if left := lease.Remaining().Microseconds(); left > 0 {
				fmt.Println("LEADS", wall, wall+left, lease.Token())
			}
			time.Sleep(reportInterval)
		}
		log.Print(err)
	}
}
