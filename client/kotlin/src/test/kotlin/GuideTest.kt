// Runs the commands of docs/apps/kotlin.md outside the checkout.

package dev.chat

import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals

class GuideTest {
    @Test(timeout = 600_000)
    fun `the guide runs as written with the package`() {
        val blocks = checkout.resolve("docs/apps/kotlin.md").readText().split("```")
        val example = checkout.resolve("client/kotlin/example/src/main/kotlin/Main.kt").readText()
        assertEquals("kotlin\n$example", blocks.single { "fun main" in it })

        val shell = ProcessBuilder("bash", "-ec", blocks.single { "\nmvn " in it }.removePrefix("sh\n"))
        shell.environment()["CHAT_ADDRESS"] = "ws://${Server.address}"
        val process = shell.directory(newDirectory()).redirectErrorStream(true).start()
        val output = process.inputReader().readText()
        assertEquals(0, process.waitFor(), output)
        assertContains(output, "alice: Hello, Bob")
        scenario { open("bob").use { bob -> bob.awaitEntry(bob.userId("alice")) { it.text == "Hello, Bob" } } }
    }
}
