// Tells a client about changes of the network and of the app's visibility.

package dev.chat.android

import android.content.Context
import android.net.ConnectivityManager
import android.net.LinkProperties
import android.net.Network
import android.util.Log
import androidx.work.ExistingWorkPolicy
import dev.chat.Chat
import dev.chat.ChatException
import dev.chat.statuses
import kotlinx.coroutines.CoroutineExceptionHandler
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart.UNDISPATCHED
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.cancel
import kotlinx.coroutines.channels.awaitClose
import kotlinx.coroutines.flow.callbackFlow
import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.collectIndexed
import kotlinx.coroutines.flow.conflate
import kotlinx.coroutines.launch

/** Android may freeze an app 10 seconds after it has become a cached process. */
private const val FLUSH_MS = 5_000u

/** A sign-out erases the directory after the client has closed, and the worker should not compete with that. */
private const val AFTER_CLOSING_SECONDS = 10L

/** Forwards the changes until the client is closed or has signed out, and leaves unfinished work to a worker. */
internal fun Chat.followLifecycle(context: Context, user: String, server: String?) {
    val logFailure = CoroutineExceptionHandler { _, error ->
        if (error !is ChatException.Closed) Log.w(LOG_TAG, "A change of the lifecycle was not applied.", error)
    }
    val scope = CoroutineScope(SupervisorJob() + logFailure)
    val hasWorker = context is ChatOptionsProvider
    suspend fun leave(policy: ExistingWorkPolicy) {
        suspend(FLUSH_MS)
        if (hasWorker && hasUnfinishedWork()) enqueueWork(context, user, server, policy)
    }
    // Without a dispatch, a suspension cannot overtake a later call of resume.
    scope.launch(start = UNDISPATCHED) {
        Foreground.isVisible.collectIndexed { index, isVisible ->
            // A process that begins in the background may have been started for the worker, which keeps its backoff.
            val policy = if (index == 0) ExistingWorkPolicy.KEEP else ExistingWorkPolicy.REPLACE
            if (isVisible) resume() else scope.launch(start = UNDISPATCHED) { leave(policy) }
        }
    }
    scope.launch { networkChanges(context).conflate().collect { networkChanged() } }
    scope.launch(start = UNDISPATCHED) {
        statuses().collect()
        if (hasWorker) enqueueWork(context, user, server, ExistingWorkPolicy.REPLACE, AFTER_CLOSING_SECONDS)
    }.invokeOnCompletion { scope.cancel() }
}

/** Emits when the default network or its addresses or proxy change. */
private fun networkChanges(context: Context) = callbackFlow {
    val manager = context.getSystemService(ConnectivityManager::class.java)
    val callback = object : ConnectivityManager.NetworkCallback() {
        private var last = manager.activeNetwork?.let { describe(it, manager.getLinkProperties(it)) }

        private fun describe(network: Network, properties: LinkProperties?) =
            Triple(network, properties?.linkAddresses, properties?.httpProxy)

        // Android also calls this after each onAvailable.
        override fun onLinkPropertiesChanged(network: Network, properties: LinkProperties) {
            val current = describe(network, properties)
            if (current != last) trySend(Unit)
            last = current
        }

        override fun onLost(network: Network) {
            last = null
        }
    }
    manager.registerDefaultNetworkCallback(callback)
    awaitClose { manager.unregisterNetworkCallback(callback) }
}
