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
		log.Print(election.RunUntil(context.Background(), report))
	}
}

func report(_ context.Context, term *tenure.Term) error {
	for ; term.IsLeader(); time.Sleep(reportInterval) {
		// The wall clock is read first, so that a pause between the two readings cannot lengthen the claim.
		wall := time.Now().UnixMicro()
		if left := term.Remaining().Microseconds(); left > 0 {
			fmt.Println("LEADS", wall, wall+left, term.Token())
		}
	}
	return nil
}
