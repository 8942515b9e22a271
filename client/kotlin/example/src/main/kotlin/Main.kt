import dev.chat.Chat
import dev.chat.ChatOptions
import dev.chat.states
import kotlinx.coroutines.flow.first

suspend fun main() {
    val options = ChatOptions(System.getenv("CHAT_ADDRESS") ?: "ws://127.0.0.1:7443") { "dev:alice" }
    Chat.open("chat-alice", "alice", options).use { chat ->
        val bob = chat.direct("bob")
        val key = chat.send(bob, "Hello, Bob")
        println("The message is queued.")

        chat.timeline(bob).use { timeline ->
            val sent = timeline.states().first { state -> state.items.any { it.key == key && it.unsent == null } }
            for (entry in sent.items) println("${entry.senderDisplayName}: ${entry.text}")
        }
    }
}
