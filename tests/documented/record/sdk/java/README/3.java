import dev.tenure.Client;
import dev.tenure.Elector;

public class Background {
    public static void main(String[] args) {
        Elector elector = Client.builder().build().lease("background").election()
                .onNewLeader(leader -> System.out.println("the leader is " + leader.holder()))
                .onStopped(() -> System.out.println("no longer leading"))
                .elector(term -> {
                    System.out.println("working with token " + term.token());
                    term.awaitCancellation();
                });
        Runtime.getRuntime().addShutdownHook(new Thread(elector::close));
        elector.start();
    }
}
