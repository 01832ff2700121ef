import { queryString } from "../format";
import { ApiError, NO_ANSWER } from "./client";
import type { Submitted } from "./types";

export type Upload = { name: string; file: File; checksum?: string };
export type Transfer = { signal: AbortSignal; onProgress: (share: number) => void };

/** Uses XMLHttpRequest, because fetch does not report how much it has sent. */
export function uploadImage({ name, file, checksum }: Upload, { signal, onProgress }: Transfer) {
  return new Promise<Submitted>((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("PUT", `/3/images/${encodeURIComponent(name)}${queryString({ checksum })}`);
    request.setRequestHeader("Content-Type", "application/octet-stream");
    request.responseType = "json";
    request.upload.onprogress = ({ loaded, total }) => onProgress(loaded / total);
    request.onerror = request.onabort = () => reject(new Error(NO_ANSWER));
    request.onload = () => {
      if (request.status === 202) resolve(request.response);
      else reject(new ApiError(request.status, request.response));
    };
    signal.addEventListener("abort", () => request.abort());
    onProgress(0);
    request.send(file);
  });
}
